{{/* Names are fixed: a Kubernetes cluster can have only one driver of this name, and so for one release. */}}

{{- define "atoll.selector" -}}
app.kubernetes.io/name: atoll
app.kubernetes.io/component: {{ . }}
{{- end }}

{{- define "atoll.labels" -}}
app.kubernetes.io/name: atoll
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "atoll.image" -}}
image: {{ required "set image.name to Atoll's image in your registry" .Values.image.name | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "atoll.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "atoll.serverCount" -}}
{{- $s := .Values.server }}
{{- if eq (empty $s.nodes) (empty $s.claims.storageClass) }}
{{- fail "set exactly one of server.nodes and server.claims.storageClass, or server.enabled=false" }}
{{- end }}
{{- if and $s.disks (not $s.nodes) }}
{{- fail "server.disks requires server.nodes" }}
{{- end }}
{{- len $s.nodes | default $s.claims.count }}
{{- end }}

{{/* The bytes of .size, or 0 if it is no size. In the units that match .decimal, K is 1000. */}}
{{- define "atoll.bytes" -}}
{{- $size := toString .size | nospace | lower }}
{{- $number := regexFind "^[0-9.]+(e[+]?[0-9]+)?" $size }}
{{- $unit := trimPrefix $number $size }}
{{- $bytes := float64 $number }}
{{- range until (get (dict "k" 1 "m" 2 "g" 3 "t" 4 "p" 5) (trunc 1 $unit) | int) }}
{{- $bytes = mulf $bytes (ternary 1000 1024 (regexMatch $.decimal $unit)) }}
{{- end }}
{{- int64 $bytes }}
{{- end }}

{{/* The server's resources. Unless they have a memory limit, it is 1.25 times the budget, and no less than the request. */}}
{{- define "atoll.serverResources" -}}
{{- $resources := deepCopy .resources }}
{{- $limits := $resources.limits | default dict }}
{{- if not $limits.memory }}
{{- $request := include "atoll.bytes" (dict "size" $resources.requests.memory "decimal" "^.$") }}
{{- $budget := include "atoll.bytes" (dict "size" (get (.settings | default dict) "memory" | default $request) "decimal" "^.b$") }}
{{- /* A server needs 320 MiB even with a smaller budget. */}}
{{- $budgetMiB := divf $budget 1048576 | ceil | maxf 320 }}
{{- $mib := maxf (divf $request 1048576) (mulf $budgetMiB 1.25) | ceil | int64 }}
{{- $_ := set $resources "limits" (set $limits "memory" (printf "%dMi" $mib)) }}
{{- end }}
{{- toJson $resources }}
{{- end }}

{{/* Names are complete, because the processes that serve mounts have no DNS search list. */}}
{{- define "atoll.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* "true" or empty. */}}
{{- define "atoll.snapshots" -}}
{{- $choice := toString .Values.snapshots.enabled }}
{{- if or (eq $choice "true") (and (eq $choice "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) }}true{{ end }}
{{- end }}

{{- define "atoll.driverEnv" -}}
{{- if and .Values.server.enabled .Values.external.server }}
{{- fail "external.server requires server.enabled=false" }}
{{- else if not (or .Values.server.enabled (hasPrefix "https://" .Values.external.server)) }}
{{- fail "without servers, set external.server to https://HOST:PORT" }}
{{- end -}}
- name: ATOLL_SERVER
  value: {{ .Values.external.server | default (printf "https://atoll.%s:7400" (include "atoll.domain" .)) | quote }}
- name: ATOLL_USER
  value: {{ .Values.driver.user | quote }}
- name: ATOLL_PASSWORD_FILE
  value: /etc/atoll-driver/password
- name: ATOLL_CA_FILE
  value: /etc/atoll-driver/ca.crt
{{- end }}

{{/* Naming the keys makes the pod wait until both exist. */}}
{{- define "atoll.credentialVolume" -}}
- name: credential
  secret:
    secretName: {{ .Values.driver.secret | quote }}
    defaultMode: 0440
    items:
      - {key: password, path: password}
      - {key: ca.crt, path: ca.crt}
{{- end }}

{{/* The pod's service account, for only those containers that call Kubernetes. */}}
{{- define "atoll.accountVolume" -}}
- name: service-account
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
      - downwardAPI:
          items:
            - {path: namespace, fieldRef: {fieldPath: metadata.namespace}}
{{- end }}

{{- define "atoll.accountMount" -}}
- {name: service-account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{/* The argument is the driver's socket. */}}
{{- define "atoll.driverProbe" -}}
livenessProbe:
  exec:
    command: [atoll, csi, probe, --endpoint, {{ . | quote }}]
  initialDelaySeconds: 10
  periodSeconds: 30
  timeoutSeconds: 20
  failureThreshold: 4
{{- end }}

{{/* Kubernetes wants strings. JSON keeps a large number from being written with an exponent. */}}
{{- define "atoll.string" -}}
{{ ternary . (toJson .) (kindIs "string" .) | quote }}
{{- end }}

{{- define "atoll.parameters" -}}
{{- if . }}
parameters:
  {{- range $key, $value := . }}
  {{ $key | quote }}: {{ include "atoll.string" $value }}
  {{- end }}
{{- end }}
{{- end }}
