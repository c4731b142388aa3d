package fuse

import (
	"strings"
	"sync/atomic"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// RemoteUser is a Unix user on another machine who mounts a file system with the credential of its
// owner. The requests are not believed to come from a kernel, so they get the rights that the
// owner has over HTTP: everything in the file system, but nothing that grants privileges on
// a machine where root has mounted it.
type RemoteUser struct {
	UID, GID uint32
	// KeepOwners is for a mount that all users of a machine share. Files show the owners that are stored, belong to the
	// user who creates them, and can be given away. UID and GID are unused.
	KeepOwners bool
	// ReadOnly has the server refuse every change, however the user has mounted.
	ReadOnly bool
}

// These limits apply to each mount of a remote user.
const (
	maxUserRequests = 64  // This many requests may be in progress; further ones wait.
	maxUserWaiters  = 48  // This many of those requests may wait for a lock.
	maxUserYielded  = 256 // This many more may wait for their kernel to drop pages.
	maxUserLocks    = 1024
	maxUserHolds    = 1 << 18 // A recovery accepts this many nodes that the kernel holds.
)

// remoteUserFS answers a remote user. Every file appears as the remote user's, so that its kernel allows what
// the owner may do. A new file is stored with the owner of its directory.
type remoteUserFS struct {
	*raw
	owner      gofuse.Owner
	keepOwners bool
	waiters    atomic.Int32
}

// show replaces a stored owner by the one that the remote user sees.
func (g *remoteUserFS) show(owner *gofuse.Owner) {
	if !g.keepOwners {
		*owner = g.owner
	}
}

// attr returns the attributes of a node as they are stored.
func (g *remoteUserFS) attr(node uint64) (fs.Attr, gofuse.Status) {
	if node == hallID {
		return fs.Attr{Mode: syscall.S_IFDIR}, gofuse.OK
	}
	r := g.of(&node)
	defer r.done()
	a, err := r.c.Attr(r.node(node))
	return a, status(err)
}

// adopt makes the owner of the directory the caller of a request that creates an inode there.
func (g *remoteUserFS) adopt(h *gofuse.InHeader) gofuse.Status {
	if g.keepOwners {
		return gofuse.OK
	}
	dir, st := g.attr(h.NodeId)
	h.Uid, h.Gid = dir.UID, dir.GID
	return st
}

// create runs a request that makes an inode of a mode.
func (g *remoteUserFS) create(h *gofuse.InHeader, mode uint32, out *gofuse.EntryOut, run func() gofuse.Status) gofuse.Status {
	if mode&fs.SetIDBits != 0 {
		return gofuse.EPERM
	}
	st := g.adopt(h)
	if st.Ok() {
		st = run()
	}
	g.show(&out.Owner)
	return st
}

// dropPrivileges prepares a file for a change of its content or its ACL.
func (g *remoteUserFS) dropPrivileges(node uint64) gofuse.Status {
	r := g.of(&node)
	defer r.done()
	return status(fs.DropPrivileges(r.ctx(), r.c, r.node(node)))
}

// Lookup answers LOOKUP.
func (g *remoteUserFS) Lookup(cancel <-chan struct{}, h *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	st := g.raw.Lookup(cancel, h, name, out)
	g.show(&out.Owner)
	return st
}

// GetAttr answers GETATTR.
func (g *remoteUserFS) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	st := g.raw.GetAttr(cancel, in, out)
	g.show(&out.Owner)
	return st
}

// SetAttr answers SETATTR. Giving a file to the remote user changes nothing, as it appears so already.
func (g *remoteUserFS) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	a, st := g.attr(in.NodeId)
	has := func(bit uint32) bool { return in.Valid&bit != 0 }
	chown := has(gofuse.FATTR_UID | gofuse.FATTR_GID)
	otherUser := has(gofuse.FATTR_UID) && in.Uid != g.owner.Uid
	otherGroup := has(gofuse.FATTR_GID) && in.Gid != g.owner.Gid
	unsafeMode := a.IsDevice() || !a.IsDir() && in.Mode&fs.SetIDBits != 0
	switch {
	case !st.Ok():
	case !g.keepOwners && (otherUser || otherGroup), g.keepOwners && chown && a.IsDevice(), has(gofuse.FATTR_MODE) && unsafeMode:
		st = gofuse.EPERM
	case has(gofuse.FATTR_SIZE), g.keepOwners && chown:
		st = g.dropPrivileges(in.NodeId)
	}
	if !g.keepOwners {
		in.Valid &^= gofuse.FATTR_UID | gofuse.FATTR_GID
	}
	if st.Ok() {
		st = g.raw.SetAttr(cancel, in, out)
	}
	g.show(&out.Owner)
	return st
}

// Mknod answers MKNOD. The only device that it makes is a whiteout.
func (g *remoteUserFS) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	switch kind := in.Mode &^ 0o7777; {
	case kind == syscall.S_IFREG, kind == syscall.S_IFIFO, kind == syscall.S_IFSOCK, kind == syscall.S_IFCHR && in.Rdev == 0:
		return g.create(&in.InHeader, in.Mode, out, func() gofuse.Status { return g.raw.Mknod(cancel, in, name, out) })
	}
	return gofuse.EPERM
}

// Mkdir answers MKDIR. A directory may have set-ID bits.
func (g *remoteUserFS) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return g.create(&in.InHeader, 0, out, func() gofuse.Status { return g.raw.Mkdir(cancel, in, name, out) })
}

// Symlink answers SYMLINK.
func (g *remoteUserFS) Symlink(cancel <-chan struct{}, h *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	return g.create(h, 0, out, func() gofuse.Status { return g.raw.Symlink(cancel, h, target, name, out) })
}

// Create answers CREATE.
func (g *remoteUserFS) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	return g.create(&in.InHeader, in.Mode, &out.EntryOut, func() gofuse.Status { return g.raw.Create(cancel, in, name, out) })
}

// Tmpfile answers TMPFILE.
func (g *remoteUserFS) Tmpfile(cancel <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	return g.create(&in.InHeader, in.Mode, &out.EntryOut, func() gofuse.Status { return g.raw.Tmpfile(cancel, in, out) })
}

// Link answers LINK.
func (g *remoteUserFS) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	st := g.raw.Link(cancel, in, name, out)
	g.show(&out.Owner)
	return st
}

// Rename answers RENAME and RENAME2, which may make a whiteout.
func (g *remoteUserFS) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	if st := g.adopt(&in.InHeader); !st.Ok() {
		return st
	}
	return g.raw.Rename(cancel, in, oldName, newName)
}

// Writev answers WRITE.
func (g *remoteUserFS) Writev(cancel <-chan struct{}, in *gofuse.WriteIn, data [][]byte) (uint32, gofuse.Status) {
	if st := g.dropPrivileges(in.NodeId); !st.Ok() {
		return 0, st
	}
	return g.raw.Writev(cancel, in, data)
}

// Fallocate answers FALLOCATE.
func (g *remoteUserFS) Fallocate(cancel <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	if st := g.dropPrivileges(in.NodeId); !st.Ok() {
		return st
	}
	return g.raw.Fallocate(cancel, in)
}

// CopyFileRange answers COPY_FILE_RANGE.
func (g *remoteUserFS) CopyFileRange(cancel <-chan struct{}, in *gofuse.CopyFileRangeIn) (uint32, gofuse.Status) {
	if st := g.dropPrivileges(in.NodeIdOut); !st.Ok() {
		return 0, st
	}
	return g.raw.CopyFileRange(cancel, in)
}

// permitXattr prepares a node for a change of an extended attribute, or refuses that. An ACL
// decides who may run a program or open a device.
func (g *remoteUserFS) permitXattr(node uint64, name string) gofuse.Status {
	a, st := g.attr(node)
	switch {
	case !st.Ok():
		return st
	case !fs.IsUserXattr(name) || a.IsDevice():
		return gofuse.EPERM
	case strings.HasPrefix(name, "user."):
		return gofuse.OK
	}
	return g.dropPrivileges(node)
}

// SetXAttr answers SETXATTR.
func (g *remoteUserFS) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, data []byte) gofuse.Status {
	if st := g.permitXattr(in.NodeId, name); !st.Ok() {
		return st
	}
	return g.raw.SetXAttr(cancel, in, name, data)
}

// RemoveXAttr answers REMOVEXATTR. The kernel removes a file's capabilities before it writes.
func (g *remoteUserFS) RemoveXAttr(cancel <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	if name == "security.capability" {
		return g.dropPrivileges(h.NodeId)
	}
	if st := g.permitXattr(h.NodeId, name); !st.Ok() {
		return st
	}
	return g.raw.RemoveXAttr(cancel, h, name)
}

// Ioctl answers IOCTL.
func (g *remoteUserFS) Ioctl(cancel <-chan struct{}, in *gofuse.IoctlIn, data []byte, result *gofuse.IoctlOut, out []byte) gofuse.Status {
	if setsFlags(in.Cmd) {
		return gofuse.EPERM
	}
	return g.raw.Ioctl(cancel, in, data, result, out)
}

// lockable refuses locks on anything but regular files: the server opens what is locked.
func (g *remoteUserFS) lockable(node uint64) gofuse.Status {
	a, st := g.attr(node)
	if st.Ok() && a.Mode&syscall.S_IFMT != syscall.S_IFREG {
		return gofuse.EINVAL
	}
	return st
}

// GetLk answers GETLK.
func (g *remoteUserFS) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	if st := g.lockable(in.NodeId); !st.Ok() {
		return st
	}
	return g.raw.GetLk(cancel, in, out)
}

// SetLk answers SETLK.
func (g *remoteUserFS) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	if st := g.lockable(in.NodeId); !st.Ok() {
		return st
	}
	return g.raw.SetLk(cancel, in)
}

// SetLkw answers SETLKW. Waiters must leave a slot for the request that unlocks.
func (g *remoteUserFS) SetLkw(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	try := *in
	if st := g.SetLk(cancel, &try); st != gofuse.EAGAIN {
		return st
	}
	defer g.waiters.Add(-1)
	if g.waiters.Add(1) > maxUserWaiters {
		return status(fs.ErrNoLocks)
	}
	return g.raw.SetLkw(cancel, in)
}
