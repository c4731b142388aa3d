// Package csi is the Container Storage Interface driver: its server, its registration with
// kubelet, and the Identity, Controller, GroupController and SnapshotMetadata services. The Node
// service is in csi/node.
//
// The controller keeps no state of its own. Below the driver's directory:
//
//	NAME                   the medium of a claim; the volume ID is the medium's ID
//	NAME@SNAPSHOT          a version with the property csi.snapshot
//	.deleted-ID            the medium of a deleted claim, while it has snapshots
//	.snapshots/SNAPSHOT/ID an empty directory: the index from a snapshot's name to its volumes
//
// Any call can be cut short after any step, and repeating it finishes the work:
//
//   - A medium that needs further steps is created with the property csi.pending, which the last
//     step removes. Nobody knows its ID until then, so a failure deletes it.
//   - An index entry is made before its version and removed after it. One without a version
//     means nothing.
//   - Deleting a claim that has snapshots first sets csi.deleted. Every later deletion of the
//     claim or of one of its snapshots does the remaining steps.
package csi
