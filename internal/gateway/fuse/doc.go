// Package fuse mounts file systems: the kernel's requests become calls on package
// medium/fs.
//
// The server that owns the file system serves its mounts itself, so the kernel may
// keep what it knows for long: names, attributes, data and directories are asked
// for once, and what others change (another mount, HTTP) is taken from its caches
// by a notice. Files are opened and closed without a request: an inode that loses
// its last name stays until the kernel forgets it.
//
// Rights are checked by the kernel (default_permissions), ACLs included. Locks of
// programs on the owner's machine are its kernel's own; those of others are taken there
// for them, so that all hold against one another.
package fuse
