// Package fuse mounts file systems: the kernel's requests become calls on package
// medium/fs.
//
// The server that owns the file system answers all its mounts. The first one on its
// machine has the lease, so that kernel may cache names, attributes, data and directories,
// for a second at a time (expiry.go), and what others change (another
// mount, HTTP) is taken from its caches by a notice, before their call returns. Files
// are opened and closed without a request: an inode that loses its last name stays
// until the kernel forgets it. The kernels of all other mounts cache the names and
// attributes that nobody else is changing (readleases.go), and keep data while the time of their file stays.
//
// Rights are checked by the kernel (default_permissions), ACLs included. Locks of
// programs on the mount with the lease are its kernel's own; those of others are taken
// there for them, so that all hold against one another.
//
// A mount can pause, and resume at another server or in another process (pause.go,
// holder.go). After a crash it replays its journal there (journal.go, checkpoint.go, replay.go,
// standby.go, takeover.go). Where that cannot be done, a new mount replaces it (replace.go, fence.go).
package fuse
