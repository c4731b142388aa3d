package http

import (
	"fmt"
	"syscall"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Root may have mounted a user's file system, and the kernel trusts the modes and owners
// there. So the owner of a file system gets no more through this gateway than an
// unprivileged user gets from the kernel.

// admin reports whether the caller is root or an administrator.
func (q *request) admin() bool { return api.CallerOf(q.ctx).Root }

func needsAdmin(what, hint string) error {
	return api.WithHint(fmt.Errorf("only administrators may %s: %w", what, atoll.ErrDenied), hint)
}

// permit returns ErrDenied unless the caller may give the attributes to an inode, of which
// it looks at the type and the owner. For a new inode, call it before making that.
func (q *request) permit(a attrs, in fs.Attr) error {
	setMode := a.set.Fields&fs.SetMode != 0
	switch {
	case q.admin():
	case a.set.Fields&fs.SetUID != 0 && (a.set.UID != in.UID || a.set.GID != in.GID):
		return needsAdmin(fmt.Sprintf("change a file's owner from %d:%d", in.UID, in.GID), "leave out "+files.HeaderOwner+", or the option -a of atoll cp")
	case setMode && a.set.Mode&fs.SetIDBits != 0 && in.Mode&syscall.S_IFMT == syscall.S_IFREG:
		return needsAdmin("make set-user-ID or set-group-ID files", "clear these bits of the mode first: chmod ug-s")
	case setMode && in.IsDevice():
		return needsAdmin("change the mode of a device node", "ask one")
	}
	return nil
}

// permitNew is permit for an inode that is about to be made.
func (q *request) permitNew(a attrs, m fs.Make) error {
	return q.permit(a, fs.Attr{Mode: m.Mode, UID: m.UID, GID: m.GID})
}

// permitted returns the attributes that the caller may give a copy of a at p.
// Like cp, it drops what it may not keep. Owners are kept within one file system, so that
// a user can bring files back from a version.
func (t *transfer) permitted(a fs.Attr, p place) (fs.Attr, error) {
	if t.from.admin() {
		return a, nil
	}
	if a.IsDevice() {
		return a, needsAdmin("copy the device node "+p.name, "copy the other files, or ask one")
	}
	if !a.IsDir() {
		a.Mode &^= fs.SetIDBits
	}
	if t.from.medium() == t.to.medium() {
		return a, nil
	}
	like, err := p.attr, error(nil) // As with PUT, the copy gets the owner of the file that it replaces, or of its directory.
	if !p.got {
		like, err = t.to.c.Attr(p.dir)
	}
	a.UID, a.GID = like.UID, like.GID
	return a, err
}
