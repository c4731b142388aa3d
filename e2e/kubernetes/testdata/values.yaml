image: {name: "localhost/atoll:test", pullPolicy: Never}
sidecars:
  provisioner: localhost/csi-provisioner:test
  resizer: localhost/csi-resizer:test
  snapshotter: localhost/csi-snapshotter:test
server:
  minReadySeconds: 15
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    # The disks are in tmpfs, whose pages count against the limit and cannot be reclaimed.
    limits: {memory: 16Gi}
  settings: {spare: 0}
snapshots: {groups: true}
storageClasses:
  atoll-xfs:
    parameters: {csi.storage.k8s.io/fstype: xfs, redundancy: replicas=3}
  atoll-block:
    parameters: {cache: writethrough, iops: 1000000}
