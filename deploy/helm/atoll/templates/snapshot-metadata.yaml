{{- if .Values.snapshots.metadata }}
{{- if not (include "atoll.snapshots" .) }}
{{- fail "snapshots.metadata requires snapshots" }}
{{- end }}
{{- $name := "atoll-snapshot-metadata" }}
{{- $host := printf "%s.%s" $name (include "atoll.domain" .) }}
{{- $caCert := .Values.snapshots.metadataCA | default "" | b64enc }}
{{- if ne (empty $caCert) (empty .Values.snapshots.metadataSecret) }}
{{- fail "set both snapshots.metadataSecret and snapshots.metadataCA, or neither" }}
{{- end }}
{{- if not $caCert }}
{{- $tls := dig "data" dict (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if not $tls }}
{{- $ca := genCA $name 3650 }}
{{- $cert := genSignedCert $name nil (list $host) 3650 $ca }}
{{- $tls = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) }}
{{- end }}
{{- $caCert = get $tls "ca.crt" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
type: kubernetes.io/tls
data: {{ toJson $tls }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  selector: {{- include "atoll.selector" "controller" | nindent 4 }}
  ports:
    - {name: metadata, port: 6443, targetPort: metadata}
---
# Backup programs find the service by the driver's name.
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata:
  name: csi.atollstore.io
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  address: {{ printf "%s:6443" $host | quote }}
  audience: {{ $host | quote }}
  caCert: {{ $caCert | quote }}
{{- end }}
