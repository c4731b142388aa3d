{{- /* GKE admits pods of the critical priority classes only where a quota names these classes. This one limits nothing. */}}
apiVersion: v1
kind: ResourceQuota
metadata:
  name: atoll-critical-pods
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
