{{- /*
Each volume is reserved for one server's claim, and ties that server to its node. With a plain hostPath,
a server could start on another's directory. The capacity means nothing: Atoll uses the whole disk.
*/}}
{{- if .Values.server.enabled }}
{{- $dirs := dict "data" .Values.server.dataDir }}
{{- range $i, $dir := .Values.server.disks }}
{{- $_ := set $dirs (printf "disk%d" $i) $dir }}
{{- end }}
{{- range $i, $node := .Values.server.nodes }}
{{- range $claim, $dir := $dirs }}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{ $claim }}-atoll-server-{{ $i }}
  labels: {{- include "atoll.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  storageClassName: atoll-node-directory
  persistentVolumeReclaimPolicy: Retain
  claimRef:
    namespace: {{ $.Release.Namespace | quote }}
    name: {{ $claim }}-atoll-server-{{ $i }}
  hostPath:
    path: {{ printf "%s/atoll-server-%d" $dir $i | clean | quote }}
    type: DirectoryOrCreate
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [{{ $node | quote }}]}
{{- end }}
{{- end }}
{{- end }}
