// Package rig runs real servers on models of ordinary hardware, for tests, chaos and benchmarks.
//
// A host is a network namespace on a bridge (net.go), and its link can have a rate (link.go).
// A disk is ext4 on a loop device over a FUSE file (disk.go), which keeps its blocks in memory
// and takes as long as an SSD or a hard disk would (diskserver.go). Links and disks count
// their bytes, so tests can assert counts that hold on a busy machine too.
//
// Everything happens in a world: namespaces of processes, mounts and network, which a program
// enters by running itself again (world.go). When the world's first process ends, however it
// ends, the kernel ends the others and removes mounts, loop devices and links. Two worlds
// cannot meet, and no address outside is reachable.
package rig
