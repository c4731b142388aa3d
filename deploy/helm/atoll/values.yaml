# docs/admin/kubernetes.md explains how to use these values.

image:
  # Required: the name, with its tag, under which you pushed the image of "make dist".
  name: ""
  # These two also apply to the sidecars.
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local

server:
  # false installs the driver alone, for the cluster at external.server.
  enabled: true

  # One server runs on each of these nodes (by the label kubernetes.io/hostname).
  # Only append to the list: a server's number is its position.
  nodes: []
  # On each node: where its server keeps keys and the catalog, and its data if there are no disks.
  dataDir: /var/lib/atoll-kubernetes
  # On each node: the mount points of the disks, such as [/mnt/a, /mnt/b]. Fixed after the install.
  disks: []
  # A server does not start unless a whole file system is mounted at each of them.
  checkDisks: true
  # Nor does it start while a dataDir outside /var/lib is on the root disk, as it is before its own disk is mounted.
  checkDataDir: true

  # Instead of nodes: this many servers on different nodes, each on a claim of a class of local disks.
  claims:
    storageClass: ""
    count: 3
    size: 100Gi

  # The memory request is also the server's setting "memory". Without limits.memory, the limit is 1.25 times that setting.
  resources:
    requests: {cpu: 500m, memory: 2Gi}
  # Serves S3 with TLS on port 9000 of each server and of their Service, whose names it adds to "shared-name".
  s3: false
  # Further settings of "atoll server", such as {repair-after: 10m}.
  # With {redis: "0.0.0.0:6380"}, each server's pod serves Redis and is a Sentinel.
  settings: {}
  # A Secret with the key "secret", which admits servers. Empty: the chart generates one, which Argo CD would do at every sync.
  existingPeerSecret: ""
  # How long an upgraded server must be ready before the next one stops: longer than DNS caches its old address.
  minReadySeconds: 45
  # RollingUpdate refuses to upgrade while some servers are down. With OnDelete, you delete their pods yourself.
  updateStrategy: RollingUpdate
  priorityClassName: system-cluster-critical
  tolerations: []
  # Only with nodes. Kubernetes does not relabel directories of the host, so under SELinux the default type cannot write them.
  seLinuxOptions: {type: spc_t}

external:
  # The API of a cluster outside, such as https://storage.example.com:7400. Separate several with commas.
  server: ""

driver:
  # The driver's user in Atoll, and the only directory that it can use.
  user: kubernetes
  directory: kubernetes
  # The Secret with that user's "password" and the cluster's "ca.crt". With servers, the chart fills it.
  secret: atoll-driver
  kubeletDir: /var/lib/kubelet
  # On each node: where the driver keeps the program that serves mounts, so it must not be noexec. Empty: below kubeletDir.
  # Change it only while no claim is in use.
  stateDir: ""
  # How long a node must have been disconnected from a volume before another node may take it; at most 1m.
  fenceAfter: 20s
  # kubelet applies a pod's fsGroup to ext4 and XFS, and never walks a shared file system.
  fsGroupPolicy: ReadWriteOnceWithFSType
  controller:
    resources:
      requests: {cpu: 20m, memory: 64Mi}
    priorityClassName: system-cluster-critical
    nodeSelector: {kubernetes.io/os: linux}
    # There is one controller, so it leaves a lost node sooner than other pods.
    tolerations:
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
  node:
    resources:
      requests: {cpu: 20m, memory: 64Mi}
    priorityClassName: system-node-critical
    nodeSelector: {kubernetes.io/os: linux}
    tolerations:
      - operator: Exists

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  snapshotMetadata: registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.1.0
  resources:
    requests: {cpu: 10m, memory: 32Mi}

# By name; null removes one. docs/reference/csi.md lists the parameters, such as
# class: ssd for a disk class.
storageClasses:
  atoll:
    default: false
    reclaimPolicy: Delete
    mountOptions: []
    parameters:
      csi.storage.k8s.io/fstype: ext4
  atoll-shared:
    parameters:
      kind: fs

snapshots:
  # true, false, or auto: if the cluster has the VolumeSnapshot API.
  enabled: auto
  # Also VolumeGroupSnapshots; the cluster's snapshot controller must have them enabled.
  groups: false
  className: atoll
  deletionPolicy: Delete
  parameters: {}
  # Changed-block tracking for backup programs; the cluster must have the CRD SnapshotMetadataService.
  metadata: false
  # A TLS Secret for that service, and the certificate of its CA (PEM). Empty: the chart generates both.
  metadataSecret: ""
  metadataCA: ""

# Both need the Prometheus operator.
prometheus:
  podMonitor: false
  rules: false
  # Labels by which your Prometheus selects them.
  labels: {}
