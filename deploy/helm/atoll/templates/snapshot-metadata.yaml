{{- if .Values.snapshots.metadata }}
{{- if not (include "atoll.snapshots" .) }}
{{- fail "snapshots.metadata requires snapshots" }}
{{- end }}
{{- $name := "atoll-snapshot-metadata" }}
{{- $host := printf "%s.%s" $name (include "atoll.domain" .) }}
{{- $tls := dig "data" dict (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if not $tls }}
{{- $ca := genCA $name 3650 }}
{{- $cert := genSignedCert $name nil (list $host) 3650 $ca }}
{{- $tls = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
type: kubernetes.io/tls
data: {{ toJson $tls }}
---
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
  caCert: {{ get $tls "ca.crt" | quote }}
{{- end }}
