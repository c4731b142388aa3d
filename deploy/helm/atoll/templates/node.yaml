{{- $d := .Values.driver }}
{{- $kubelet := clean $d.kubeletDir }}
{{- $plugin := printf "%s/plugins/csi.atollstore.io" $kubelet }}
{{- $state := $d.stateDir | default (printf "%s/state" $plugin) | clean }}
{{- $ownMount := not (hasPrefix (printf "%s/" $kubelet) (printf "%s/" $state)) }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: atoll-node
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "atoll.selector" "node" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atoll.selector" "node" | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      priorityClassName: {{ $d.node.priorityClassName | quote }}
      nodeSelector: {{ toJson $d.node.nodeSelector }}
      tolerations: {{ toJson $d.node.tolerations }}
      # The processes that serve mounts run on the host, where they outlive this pod.
      hostPID: true
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers:
        - name: driver
          {{- include "atoll.image" . | nindent 10 }}
          securityContext:
            privileged: true
          args:
            - csi
            - --services=node
            - --endpoint={{ $plugin }}/csi.sock
            - --kubelet-endpoint={{ $plugin }}/csi.sock
            - --registration-dir={{ $kubelet }}/plugins_registry
            - --state-dir={{ $state }}
            - --host-pid=1
            - --node-id=$(NODE_NAME)
            - --directory={{ $d.directory }}
            - --fence-after={{ $d.fenceAfter }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- include "atoll.driverEnv" . | nindent 12 }}
          {{- include "atoll.driverProbe" (printf "%s/csi.sock" $plugin) | nindent 10 }}
          # The default would create a file in the host's /dev.
          terminationMessagePath: /tmp/termination-log
          resources: {{ toJson $d.node.resources }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ $kubelet | quote }}, mountPropagation: Bidirectional}
            {{- if $ownMount }}
            - {name: state, mountPath: {{ $state | quote }}, mountPropagation: Bidirectional}
            {{- end }}
            - {name: dev, mountPath: /dev}
            - {name: credential, mountPath: /etc/atoll-driver, readOnly: true}
      volumes:
        - name: kubelet
          hostPath: {path: {{ $kubelet | quote }}, type: Directory}
        {{- if $ownMount }}
        - name: state
          hostPath: {path: {{ $state | quote }}, type: DirectoryOrCreate}
        {{- end }}
        - name: dev
          hostPath: {path: /dev, type: Directory}
        {{- include "atoll.credentialVolume" . | nindent 8 }}
