{{- $d := .Values.driver }}
{{- $sidecars := dict "provisioner" (list) "resizer" (list "--handle-volume-inuse-error=false") }}
{{- if include "atoll.snapshots" . }}
{{- $_ := set $sidecars "snapshotter" (list (printf "--feature-gates=CSIVolumeGroupSnapshot=%t" .Values.snapshots.groups)) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: atoll-controller
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  # Each sidecar holds its own election, so two pods could be active at once.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "atoll.selector" "controller" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atoll.selector" "controller" | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: driver
    spec:
      serviceAccountName: atoll-controller
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      priorityClassName: {{ $d.controller.priorityClassName | quote }}
      nodeSelector: {{ toJson $d.controller.nodeSelector }}
      tolerations: {{ toJson $d.controller.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: driver
          {{- include "atoll.image" . | nindent 10 }}
          {{- include "atoll.unprivileged" . | nindent 10 }}
          args:
            - csi
            - --services=controller
            - --endpoint=/csi/csi.sock
            - --directory={{ $d.directory }}
          env: {{- include "atoll.driverEnv" . | nindent 12 }}
          {{- include "atoll.driverProbe" "/csi/csi.sock" | nindent 10 }}
          resources: {{ toJson $d.controller.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: credential, mountPath: /etc/atoll-driver, readOnly: true}
        {{- range $name, $args := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          {{- include "atoll.unprivileged" $ | nindent 10 }}
          args:
            - --csi-address=/csi/csi.sock
            # Longer than the driver's own deadline.
            - --timeout=150s
            - --retry-interval-max=30s
            - --leader-election
            {{- range $args }}
            - {{ . }}
            {{- end }}
          resources: {{ toJson $.Values.sidecars.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- include "atoll.accountMount" $ | nindent 12 }}
        {{- end }}
        {{- if .Values.snapshots.metadata }}
        - name: snapshot-metadata
          image: {{ .Values.sidecars.snapshotMetadata | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- include "atoll.unprivileged" . | nindent 10 }}
          args:
            - --csi-address=/csi/csi.sock
            - --port=50051
            - --tls-cert=/etc/tls/tls.crt
            - --tls-key=/etc/tls/tls.key
            # It has no authentication.
            - --http-endpoint=127.0.0.1:8080
          ports:
            - {name: metadata, containerPort: 50051}
          resources: {{ toJson .Values.sidecars.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: metadata-tls, mountPath: /etc/tls, readOnly: true}
            {{- include "atoll.accountMount" . | nindent 12 }}
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        {{- include "atoll.credentialVolume" . | nindent 8 }}
        {{- include "atoll.accountVolume" . | nindent 8 }}
        {{- if .Values.snapshots.metadata }}
        - name: metadata-tls
          secret: {secretName: {{ .Values.snapshots.metadataSecret | default "atoll-snapshot-metadata" | quote }}, defaultMode: 0440}
        {{- end }}
