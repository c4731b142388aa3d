package controller

import (
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// nodeFault is something that can be wrong with a node. NODE in fix stands for its number.
type nodeFault struct{ code, one, many, fix string }

var (
	nodeDown      = nodeFault{"node-down", "is down", "are down", `start its server and mount its disk; if it is lost: "atoll node remove NODE"`}
	nodeSilent    = nodeFault{"node-silent", "does not answer", "do not answer", `check the disk and the kernel's log, then restart its server; if the disk is bad: "atoll node remove NODE"`}
	nodeReadOnly  = nodeFault{"node-read-only", "is read-only after an I/O error", "are read-only after I/O errors", `mount a new disk, and on its server: "atoll node replace NODE DIR"`}
	nodeFull      = nodeFault{"node-full", "is full", "are full", fixSpace}
	nodeDraining  = nodeFault{"node-draining", "is draining", "are draining", `"atoll node remove NODE" when it is empty, or "atoll node undrain NODE"`}
	diskSaturated = nodeFault{"disk-saturated", "is saturated: requests wait a second or longer for its disk", "are saturated: requests wait a second or longer for their disks",
		fixLoad + `, or add a disk: "atoll node add DIR"; if the load is light, check the disk and what else uses it`}
	nodeDamaged = nodeFault{"scrub-damage", "has damaged replicas that could not be repaired yet", "have damaged replicas that could not be repaired yet",
		`"atoll verify" repairs what it can and names the media that are affected`}
)

// These faults have the code of a general one, and a known cause.
var (
	nodePoolFull = nodeFault{nodeFull.code, "refuses writes despite free space: the storage below it is full", "refuse writes despite free space: the storage below them is full",
		`extend the thin pool, the image's file system or the quota, or free space there; the node then resumes by itself`}
	nodeNoInodes = nodeFault{nodeFull.code, "is full: its file system has no free inodes", "are full: their file systems have no free inodes",
		`delete other programs' files there, or grow the file system; "df -i" shows the inodes`}
	nodePoolFailed = nodeFault{nodeReadOnly.code, "is read-only because the storage below it is full", "are read-only because the storage below them is full",
		`extend the thin pool or the image's file system, stop the server, check and mount the node's file system again, and start the server`}
)

// refined returns the fault that also names a node's cause, if the node has reported one.
func (f nodeFault) refined(n catalog.Node) nodeFault {
	switch {
	case f == nodeFull && n.Report.PoolFull:
		return nodePoolFull
	case f == nodeFull && n.Report.NoInodes:
		return nodeNoInodes
	case f == nodeReadOnly && n.Report.PoolFull:
		return nodePoolFailed
	}
	return f
}

// object tells the problems of faults with one code apart.
func (f nodeFault) object() string {
	switch f {
	case nodePoolFull, nodePoolFailed:
		return "pool"
	case nodeNoInodes:
		return "inodes"
	}
	return ""
}

// nodeProblem describes a fault of one or more nodes. Its cause and fix are those of the first of them.
func nodeProblem(st *catalog.State, f nodeFault, ids ...atoll.NodeID) catalog.Problem {
	f = f.refined(st.Nodes[ids[0]])
	return catalog.Problem{
		Code: f.code, Object: f.object(), Severity: degraded, Text: nodeNames(st, ids...) + " " + atoll.Plural(len(ids), f.one, f.many), Fix: strings.ReplaceAll(f.fix, "NODE", ids[0].String()),
	}
}

// nodeNames names nodes by their numbers, which commands take, and by their disks.
func nodeNames(st *catalog.State, ids ...atoll.NodeID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = fmt.Sprintf("%v (%s)", id, diskOf(st.Nodes[id]))
	}
	return atoll.Plural(len(ids), "node ", "nodes ") + listNames(names)
}

// diskOf says where a node is. Servers of older releases record only the host.
func diskOf(n catalog.Node) string {
	if n.Path == "" {
		return n.Host
	}
	return "disk " + n.Path + " on " + n.Host
}

// listNames joins a few names as a sentence does, and counts the rest.
func listNames(names []string) string {
	const maxNames = 4
	switch n := len(names); {
	case n < 2:
		return strings.Join(names, "")
	case n > maxNames:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames-1], ", "), n-maxNames+1)
	default:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
}
