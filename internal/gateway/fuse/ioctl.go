package fuse

import (
	"encoding/binary"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// The kernel reads and sets the flags of chattr(1) with these commands, and also with
// FS_IOC_GETFLAGS and FS_IOC_SETFLAGS. It checks the caller's privileges for exactly these
// four, so their 32-bit twins must stay unknown.
const (
	ioctlGetXattr = 0x801c581f // FS_IOC_FSGETXATTR
	ioctlSetXattr = 0x401c5820 // FS_IOC_FSSETXATTR

	// Their structure begins with the flags, which are one bit lower than in fs.Flags.
	xattrFlagShift = 1
)

// Ioctl answers IOCTL.
func (r *raw) Ioctl(_ <-chan struct{}, in *gofuse.IoctlIn, data []byte, _ *gofuse.IoctlOut, out []byte) gofuse.Status {
	if in.NodeId == hallID {
		return gofuse.Status(unix.ENOTTY)
	}
	r = r.of(&in.NodeId)
	defer r.done()
	shift := 0
	if in.Cmd == ioctlGetXattr || in.Cmd == ioctlSetXattr {
		shift = xattrFlagShift
	}
	switch {
	case (in.Cmd == unix.FS_IOC_GETFLAGS || in.Cmd == ioctlGetXattr) && len(out) >= 4:
		flags, err := r.c.Flags(r.node(in.NodeId))
		clear(out)
		binary.NativeEndian.PutUint32(out, uint32(flags)>>shift)
		return status(err)
	case setsFlags(in.Cmd) && len(data) >= 4:
		flags := binary.NativeEndian.Uint32(data)
		if flags<<shift>>shift != flags || !host.AllZero(data[4:]) { // Extent sizes and project IDs are not supported.
			return gofuse.Status(unix.EOPNOTSUPP)
		}
		r.c.RevokeAllLeases(r.node(in.NodeId)) // The kernel would keep the old ctime.
		return status(r.c.SetFlags(r.node(in.NodeId), fs.Flags(flags<<shift)))
	}
	return gofuse.Status(unix.ENOTTY)
}

func setsFlags(cmd uint32) bool { return cmd == unix.FS_IOC_SETFLAGS || cmd == ioctlSetXattr }
