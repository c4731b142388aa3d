{{- if .Values.server.enabled }}
# Gives each server its name, which the others need before it can be ready.
apiVersion: v1
kind: Service
metadata:
  name: atoll-peers
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "atoll.selector" "server" | nindent 4 }}
  ports:
    - {name: api, port: 7400}
---
apiVersion: v1
kind: Service
metadata:
  name: atoll
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  selector: {{- include "atoll.selector" "server" | nindent 4 }}
  ports:
    - {name: api, port: 7400}
    - {name: nbd, port: 10809}
    {{- if .Values.server.s3 }}
    - {name: s3, port: 9000}
    {{- end }}
{{- end }}
