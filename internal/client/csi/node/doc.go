// Package node is the Node service of the CSI driver. It stages a volume as a block device, with
// or without ext4 or XFS, or a file system as one mount, and binds that into pods.
//
// The plugin serves no I/O. Each staged volume has a helper process in the host's namespaces and
// cgroups, which runs a copy of the program and lasts until the volume is unstaged. The plugin
// keeps a record of each volume in its state directory, and believes it only as far as the helper
// lives and the mount table agrees. No call touches a mount to learn whether it is there.
//
// docs/internals/csi-node.md has the rules for formatting, fencing and deadlines.
package node
