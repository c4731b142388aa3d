package fs

import (
	"bytes"
	"cmp"
	"slices"
	"syscall"
	"time"
)

// ImplicitMode is the mode with which a directory is made for the objects below it.
const ImplicitMode = 0o755

// Unlabel removes a directory's label. Unlike Relabel, it makes the directory implicit only if
// one that is made in its place would have the same owner, mode, ACLs and extended attributes.
func (c *Client) Unlabel(t Target) error {
	defer c.f.did(opXattr, time.Now())
	defer c.settle()
	f := c.f
	if err := c.begin(); err != nil { // Mounts see nothing of the change, so their leases stay.
		return err
	}
	defer c.end()
	parent, dir, _, err := f.lockEntry(t.Dir, t.Name)
	if err != nil {
		return err
	}
	defer f.release(parent)
	defer f.release(dir)
	if !dir.isDir() {
		return ErrNotDir
	}
	if dir.rec.Sequence != 0 {
		return ErrPerm
	}
	plain, err := f.hasDefaults(parent, dir)
	if err := cmp.Or(err, f.forbid(dir, anyFlag), t.allow(dir)); err != nil || dir.rec.label == "" {
		return err
	}
	dir.rec.label, dir.rec.implicit, dir.published = "", plain, 0
	b := f.index.batch()
	dir.put(b)
	return b.commit()
}

// hasDefaults reports whether a directory has only what a new one would get from its parent. Both are locked.
func (f *FS) hasDefaults(parent, dir *inode) (bool, error) {
	inherited, parentErr := f.aclOf(parent, aclDefault)
	own, ownErr := f.aclOf(dir, aclDefault)
	has, hasErr := f.permissionsOf(dir)
	names, namesErr := f.attrNames(dir)
	if err := cmp.Or(parentErr, ownErr, hasErr, namesErr); err != nil {
		return false, err
	}
	want := permissions{mode: ImplicitMode, uid: parent.rec.uid, gid: parent.rec.gid}
	if inherited != nil {
		access := inherited.with(ImplicitMode, true)
		want.mode = access.mode()
		if access.more() {
			want.acl = access
		}
	}
	want.mode |= parent.rec.mode & syscall.S_ISGID
	return has.equal(want) && bytes.Equal(own, inherited) && len(slices.DeleteFunc(names, IsACL)) == 0, nil
}
