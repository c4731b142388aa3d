// Package disks runs the storage nodes of one server, one in each directory: it formats
// new disks, registers the nodes in the catalog, reports their state every second, and
// stops a node whose disk has vanished.
//
// A directory that once held a node is never formatted without an operator's request
// (diskwatch.go). Where data goes is the controller's decision, and copying it is the job
// of package heal.
package disks
