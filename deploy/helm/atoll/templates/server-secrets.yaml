{{- if .Values.server.enabled }}
{{- if not .Values.server.existingPeerSecret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace "atoll-peers" }}
apiVersion: v1
kind: Secret
metadata:
  name: atoll-peers
  labels: {{- include "atoll.labels" . | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $old | quote }}
---
{{- end }}
# The container "credential" beside each server fills it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Values.driver.secret | quote }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: atoll-server
  labels: {{- include "atoll.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: atoll-server
  labels: {{- include "atoll.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Values.driver.secret | quote }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: atoll-server
  labels: {{- include "atoll.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: atoll-server}
subjects:
  - {kind: ServiceAccount, name: atoll-server, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
