{{- $p := .Values.prometheus }}
{{- if and $p.podMonitor .Values.server.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: atoll
  labels: {{ include "atoll.labels" . | fromYaml | merge (deepCopy $p.labels) | toJson }}
spec:
  selector:
    matchLabels: {{- include "atoll.selector" "server" | nindent 6 }}
  podMetricsEndpoints:
    - port: api
      scheme: https
      tlsConfig:
        # Every server's certificate has this name; none has its pod's address.
        serverName: localhost
        ca:
          secret: {name: {{ .Values.driver.secret | quote }}, key: ca.crt}
{{- end }}
{{- if $p.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: atoll
  labels: {{ include "atoll.labels" . | fromYaml | merge (deepCopy $p.labels) | toJson }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
