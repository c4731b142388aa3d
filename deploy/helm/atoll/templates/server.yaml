{{- if .Values.server.enabled }}
{{- $s := .Values.server }}
{{- $domain := printf "atoll-peers.%s" (include "atoll.domain" .) }}
{{- $count := include "atoll.serverCount" . | int }}
{{- $peers := list }}
{{- range until $count }}
{{- $peers = append $peers (printf "atoll-server-%d.%s:7400" . $domain) }}
{{- end }}
{{- $claims := list "data" }}
{{- $disks := list }}
{{- range $i, $_ := $s.disks }}
{{- $claims = append $claims (printf "disk%d" $i) }}
{{- $disks = append $disks (printf "/atoll/disk%d/node" $i) }}
{{- end }}
{{- $settings := dict
  "data" "/atoll/data/server"
  "disk" (join "," $disks | default "/atoll/data/node")
  "listen" "0.0.0.0:7400"
  "nbd" "0.0.0.0:10809"
  "redis" "none"
  "private-metrics" "true"
  "advertise" (printf "$(POD_NAME).%s" $domain)
  "host" "$(NODE_NAME)"
  "memory" "$(MEMORY_MIB)M"
  "peer-secret-file" "/etc/atoll-peers/secret" }}
{{- if $s.s3 }}
{{- $_ := set $settings "s3" "0.0.0.0:9000" }}
{{- end }}
{{- range $key, $value := $s.settings }}
{{- if has $key (list "data" "disk" "listen" "nbd" "advertise" "peers" "peer-secret-file" "join" "token") }}
{{- fail (printf "server.settings.%s is set by the chart" $key) }}
{{- end }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- if $s.s3 }}
{{- /* S3 clients compare the Service's name with the certificate. */}}
{{- $service := printf "atoll.%s" .Release.Namespace }}
{{- $names := list (get $settings "shared-name" | join ",") (printf "atoll.%s" (include "atoll.domain" .)) (printf "%s.svc" $service) $service }}
{{- $_ := set $settings "shared-name" (compact $names | join ",") }}
{{- end }}
{{- /* A rolling update stops the last server without a look at the others, and ignores the disruption budget. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace "atoll-server" }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- $wanted := dig "spec" "replicas" 0 $running | int }}
{{- if and (eq $s.updateStrategy "RollingUpdate") (gt $ready 0) (lt $ready $wanted) }}
{{- fail (printf "only %d of %d servers are ready, and stopping another could cost the quorum; wait, or set server.updateStrategy=OnDelete" $ready $wanted) }}
{{- end }}
# The list is not in the pods' template, so that adding a server restarts no other.
apiVersion: v1
kind: ConfigMap
metadata:
  name: atoll-peers
  labels: {{- include "atoll.labels" . | nindent 4 }}
data:
  peers: {{ join "," $peers | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: atoll-server
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  serviceName: atoll-peers
  replicas: {{ $count }}
  # No server is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $s.minReadySeconds }}
  updateStrategy: {{ ternary "{type: OnDelete}" "{type: RollingUpdate, rollingUpdate: {partition: 0}}" (eq $s.updateStrategy "OnDelete") }}
  selector:
    matchLabels: {{- include "atoll.selector" "server" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atoll.selector" "server" | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: server
    spec:
      serviceAccountName: atoll-server
      automountServiceAccountToken: false
      # A Service named atoll would add variables that begin with ATOLL_.
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      priorityClassName: {{ $s.priorityClassName | quote }}
      tolerations: {{ toJson $s.tolerations }}
      terminationGracePeriodSeconds: 60
      {{- if not $s.nodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "atoll.selector" "server" | nindent 18 }}
      {{- end }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
        {{- if and $s.nodes $s.seLinuxOptions }}
        seLinuxOptions: {{ toJson $s.seLinuxOptions }}
        {{- end }}
      {{- $checkedDisks := ternary $s.disks list (not (empty $s.checkDisks)) }}
      {{- $checkData := and $s.nodes $s.checkDataDir (not (hasPrefix "/var/lib/" $s.dataDir)) }}
      {{- if or $checkedDisks $checkData }}
      initContainers:
        {{- range $i, $dir := $checkedDisks }}
        - name: check-disk{{ $i }}
          {{- include "atoll.image" $ | nindent 10 }}
          {{- include "atoll.unprivileged" $ | nindent 10 }}
          args: [csi, check-disk, /disk, {{ $dir | quote }}]
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson $.Values.sidecars.resources }}
          volumeMounts:
            - {name: disk{{ $i }}, mountPath: /disk, readOnly: true}
        {{- end }}
        {{- if $checkData }}
        - name: check-data-dir
          {{- include "atoll.image" . | nindent 10 }}
          {{- include "atoll.unprivileged" . | nindent 10 }}
          args: [csi, check-data-dir, /data, {{ $s.dataDir | quote }}]
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.sidecars.resources }}
          volumeMounts:
            - {name: data, mountPath: /data, readOnly: true}
        {{- end }}
      {{- end }}
      containers:
        - name: server
          {{- include "atoll.image" . | nindent 10 }}
          {{- include "atoll.unprivileged" . | nindent 10 }}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: MEMORY_MIB
              valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}
            - name: ATOLL_PEERS
              valueFrom: {configMapKeyRef: {name: atoll-peers, key: peers}}
            - {name: ATOLL_RUNTIME_DIR, value: /tmp/atoll}
            {{- range $key, $value := $settings }}
            - {name: ATOLL_{{ $key | upper | replace "-" "_" }}, value: {{ include "atoll.string" $value }}}
            {{- end }}
          ports:
            - {name: api, containerPort: 7400}
            - {name: discovery, containerPort: 7403}
            - {name: nbd, containerPort: 10809}
            {{- if $s.s3 }}
            - {name: s3, containerPort: 9000}
            {{- end }}
          readinessProbe:
            httpGet: {scheme: HTTPS, port: api, path: /healthz}
            periodSeconds: 3
            timeoutSeconds: 5
          # Not /healthz: a restart does not help a server that waits for a quorum.
          livenessProbe:
            tcpSocket: {port: discovery}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources: {{ include "atoll.serverResources" $s }}
          volumeMounts:
            {{- range $claims }}
            - {name: {{ . }}, mountPath: /atoll/{{ . }}}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            - {name: peer-secret, mountPath: /etc/atoll-peers, readOnly: true}
        - name: credential
          {{- include "atoll.image" . | nindent 10 }}
          {{- include "atoll.unprivileged" . | nindent 10 }}
          args:
            - csi
            - credential
            - {{ .Values.driver.user | quote }}
            - --directory={{ .Values.driver.directory }}
            - --secret={{ .Values.driver.secret }}
            - --server=unix:/tmp/atoll/api.sock
          resources: {{ toJson .Values.sidecars.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- include "atoll.accountMount" . | nindent 12 }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: peer-secret
          secret:
            secretName: {{ $s.existingPeerSecret | default "atoll-peers" | quote }}
            defaultMode: 0400
        {{- include "atoll.accountVolume" . | nindent 8 }}
  volumeClaimTemplates:
    {{- range $claims }}
    - metadata:
        name: {{ . }}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: {{ $s.claims.storageClass | default "atoll-node-directory" | quote }}
        resources:
          requests:
            storage: {{ ternary $s.claims.size "1Gi" (empty $s.nodes) }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: atoll-server
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "atoll.selector" "server" | nindent 6 }}
{{- end }}
