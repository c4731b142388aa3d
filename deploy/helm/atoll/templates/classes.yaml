apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.atollstore.io
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  # Atoll itself keeps a volume to one node.
  attachRequired: false
  podInfoOnMount: false
  seLinuxMount: false
  fsGroupPolicy: {{ .Values.driver.fsGroupPolicy }}
  volumeLifecycleModes: [Persistent]
{{- range $name, $class := .Values.storageClasses }}
{{- if not (kindIs "invalid" $class) }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name | quote }}
  labels: {{- include "atoll.labels" $ | nindent 4 }}
  {{- if $class.default }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: csi.atollstore.io
allowVolumeExpansion: true
volumeBindingMode: Immediate
reclaimPolicy: {{ $class.reclaimPolicy | default "Delete" }}
mountOptions: {{ $class.mountOptions | default list | toJson }}
{{- include "atoll.parameters" $class.parameters }}
{{- end }}
{{- end }}
{{- if include "atoll.snapshots" . }}
{{- $kinds := dict "VolumeSnapshotClass" "snapshot.storage.k8s.io/v1" }}
{{- if .Values.snapshots.groups }}
{{- $_ := set $kinds "VolumeGroupSnapshotClass" "groupsnapshot.storage.k8s.io/v1" }}
{{- end }}
{{- range $kind, $api := $kinds }}
---
apiVersion: {{ $api }}
kind: {{ $kind }}
metadata:
  name: {{ $.Values.snapshots.className | quote }}
  labels: {{- include "atoll.labels" $ | nindent 4 }}
driver: csi.atollstore.io
deletionPolicy: {{ $.Values.snapshots.deletionPolicy }}
{{- include "atoll.parameters" $.Values.snapshots.parameters }}
{{- end }}
{{- end }}
