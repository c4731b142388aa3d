// Package fuse mounts file systems: the kernel's requests become calls on package
// medium/fs.
//
// The primary answers all mounts of a file system, and decides on their locks. Their kernels
// cache the names and attributes that nobody else is changing (readleases.go), and keep data while
// the time of their file stays. Locks, appends and direct writes need more than that (pages.go,
// appends.go, directwrite.go). An inode that loses its last name stays until the kernel forgets it.
// Rights are checked by the kernel (default_permissions), ACLs included.
//
// sync, syncfs and umount make everything durable where the kernel passes them on (fuseblk.go, unmount.go).
//
// A relay saves round trips for what its kernel has just created (newfiles.go, newdirs.go, writebehind.go).
//
// An exclusive mount, and a local one of a version, has the lease instead. Its kernel caches
// everything for a second at a time (expiry.go), and opens, closes and locks files without a
// request. The locks of a version's other mounts are taken in that kernel for them (locks.go).
//
// A mount can pause, and resume at another server or in another process (pause.go,
// holder.go). After a crash it replays its journal there (journal.go, checkpoint.go, replay.go,
// standby.go, takeover.go). Where that cannot be done, a new mount replaces it (replace.go, fence.go).
// Journals draw on the server's memory budget (ring.go, backpressure.go), as do requests and the
// kernel's nodes (memory.go).
package fuse
