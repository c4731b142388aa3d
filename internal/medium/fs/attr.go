package fs

import (
	"bytes"
	"cmp"
	"context"
	"strings"
	"syscall"
	"time"
)

// Which fields of Set count.
const (
	SetMode = 1 << iota
	SetUID
	SetGID
	SetSize
	SetAtime
	SetMtime
	SetCtime
	KillPriv // setuid and setgid bits go
	Touch    // the times are the present, which AppendOnly allows
)

// Set is a change of attributes.
type Set struct {
	Fields              uint32
	Mode, UID, GID      uint32
	Size                int64
	Atime, Mtime, Ctime int64
}

// killPriv takes the bits away that let a program run as someone else, and tells whether
// there were any.
func (in *inode) killPriv() bool {
	if in.isDir() {
		return false
	}
	old := in.rec.mode
	in.rec.mode &^= syscall.S_ISUID
	if in.rec.mode&syscall.S_IXGRP != 0 {
		in.rec.mode &^= syscall.S_ISGID
	}
	return in.rec.mode != old
}

// SetAttr changes attributes and returns what they are then.
func (c *Client) SetAttr(ctx context.Context, ino uint64, s Set) (Attr, error) {
	defer c.f.did(opSetAttr, time.Now())
	defer c.settle()
	f := c.f
	if s.Fields&SetSize != 0 && s.Size > 0 {
		if a, err := c.attr(ino); err == nil && s.Size > a.Size { // an error comes again below
			if err := f.admit(ctx, 2*pageSize); err != nil { // for the page at its old end
				return Attr{}, err
			}
		}
	}
	if err := c.beginOn(ino); err != nil {
		return Attr{}, err
	}
	defer c.end()
	in, err := f.get(ino)
	if err != nil {
		return Attr{}, err
	}
	defer f.put(in)
	if s.Fields&SetSize != 0 {
		switch {
		case !in.isReg():
			return Attr{}, notRegular(in)
		case s.Size < 0:
			return Attr{}, ErrInvalid
		case s.Size > MaxFileSize:
			return Attr{}, ErrTooBig
		}
		if err := in.token(ctx); err != nil {
			return Attr{}, err
		}
		defer func() { <-in.flushing }()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.dead {
		return Attr{}, ErrStale
	}
	appends := uint32(KillPriv | SetCtime)
	if s.Fields&Touch != 0 {
		appends |= Touch | SetAtime | SetMtime
	}
	if err := f.forbidIf(in, s.Fields&^appends == 0); err != nil {
		return Attr{}, err
	}
	if s.Fields&SetSize != 0 {
		if s.Size != in.size {
			in.touch(true, true)
		}
		in.noteWriter(c)
		if err := f.resize(ctx, in, s.Size); err != nil {
			return Attr{}, err
		}
	}
	in.set(s)
	b := f.index.batch()
	if s.Fields&SetMode != 0 {
		b.note(f.chmodACL(b, in))
	}
	c.mark(b, 0)
	in.put(b)
	if err := b.commit(); err != nil {
		return Attr{}, err
	}
	if s.Fields&SetMode != 0 && in.rec.flags&flagXattrs != 0 {
		f.leases.aclChanged(ino)
	}
	c.tell(Change{Ino: ino, Data: s.Fields&SetSize != 0, Off: s.Size, Dated: s.Fields&SetMtime != 0})
	return in.attr(), nil
}

// set changes what is not the size.
func (in *inode) set(s Set) {
	r := &in.rec
	if s.Fields&(SetUID|SetGID|KillPriv) != 0 {
		in.killPriv()
	}
	if s.Fields&(SetMode|SetUID|SetGID) != 0 {
		r.implicit = false
	}
	if s.Fields&SetMode != 0 {
		r.mode = r.mode&typeMask | s.Mode&0o7777
	}
	if s.Fields&SetUID != 0 {
		r.uid = s.UID
	}
	if s.Fields&SetGID != 0 {
		r.gid = s.GID
	}
	in.touch(false, true)
	if s.Fields&SetAtime != 0 {
		r.atime = s.Atime
	}
	if s.Fields&SetMtime != 0 {
		r.mtime = s.Mtime
	}
	if s.Fields&SetCtime != 0 {
		r.ctime = s.Ctime
	}
}

const (
	// MaxAttrName and MaxAttrValue bound extended attributes, in bytes.
	MaxAttrName  = 255
	MaxAttrValue = 64 << 10
	// maxAttrList is how many bytes the names of an inode's attributes may take.
	maxAttrList = 64 << 10
)

// GetXattr returns an extended attribute; ErrNoAttr if there is none.
func (c *Client) GetXattr(ino uint64, name string) ([]byte, error) {
	defer c.f.did(opXattr, time.Now())
	f := c.f
	in, err := f.enterInode(ino)
	if err != nil {
		return nil, err
	}
	defer f.exitInode(in)
	if in.rec.flags&flagXattrs == 0 || name == flagsAttr {
		return nil, ErrNoAttr
	}
	v, err := f.index.get(attrKey(ino, name))
	if err == ErrNotExist {
		err = ErrNoAttr
	}
	return v, err
}

// ListXattr returns the names of the extended attributes in order.
func (c *Client) ListXattr(ino uint64) ([]string, error) {
	defer c.f.did(opXattr, time.Now())
	f := c.f
	in, err := f.enterInode(ino)
	if err != nil {
		return nil, err
	}
	defer f.exitInode(in)
	return f.attrNames(in)
}

func (f *FS) attrNames(in *inode) (names []string, err error) {
	if in.rec.flags&flagXattrs == 0 {
		return nil, nil
	}
	from, to := key1(keyAttr, in.ino), key1(keyAttr, in.ino+1)
	err = f.index.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		if string(k[9:]) != flagsAttr {
			names = append(names, string(k[9:]))
		}
		return true, nil
	})
	return names, err
}

// Flags of SetXattr.
const (
	XattrCreate  = 1 // fail if it is there
	XattrReplace = 2 // fail if it is not
	// XattrKillGroup takes the setgid bit away with a new access ACL: who sets it is not of
	// the file's group. The number is none of setxattr(2).
	XattrKillGroup = 1 << 16
)

// SetXattr sets an extended attribute.
func (c *Client) SetXattr(ino uint64, name string, value []byte, flags uint32) error {
	defer c.f.did(opXattr, time.Now())
	switch {
	case name == "" || strings.IndexByte(name, 0) >= 0:
		return ErrInvalid
	case len(name) > MaxAttrName:
		return ErrNameTooLong
	case len(value) > MaxAttrValue:
		return ErrAttrTooBig
	}
	if err := c.f.admit(c.f.open, entryBytes+int64(len(value))); err != nil {
		return err
	}
	return c.changeXattr(ino, name, func(in *inode, old []byte, there bool, b *batch) error {
		switch {
		case there && flags&XattrCreate != 0:
			return ErrExist
		case !there && flags&XattrReplace != 0:
			return ErrNoAttr
		case there && bytes.Equal(old, value) && flags&XattrKillGroup == 0:
			return nil
		}
		if !there {
			names, err := c.f.attrNames(in)
			n := len(name) + 1
			for _, s := range names {
				n += len(s) + 1
			}
			if err != nil || n > maxAttrList {
				return cmp.Or(err, ErrNoSpace)
			}
		}
		if name == aclAccess || name == aclDefault {
			keep, err := in.setACL(name, value)
			if err == nil && name == aclAccess && flags&XattrKillGroup != 0 {
				in.rec.mode &^= syscall.S_ISGID
			}
			if err != nil || !keep {
				b.delete(attrKey(ino, name))
				return err
			}
		}
		b.set(attrKey(ino, name), value)
		in.rec.flags |= flagXattrs
		return nil
	})
}

// RemoveXattr removes an extended attribute; ErrNoAttr if there is none.
func (c *Client) RemoveXattr(ino uint64, name string) error {
	defer c.f.did(opXattr, time.Now())
	return c.changeXattr(ino, name, func(in *inode, old []byte, there bool, b *batch) error {
		if !there {
			return ErrNoAttr
		}
		if name == aclDefault {
			in.rec.flags &^= flagDefault
		}
		b.delete(attrKey(ino, name))
		b.deleted += int64(len(name) + len(old))
		return nil
	})
}

func (c *Client) editXattr(ino uint64, name string, change func(in *inode, old []byte, there bool, b *batch) error) error {
	defer c.settle()
	f := c.f
	if err := c.beginOn(ino); err != nil {
		return err
	}
	defer c.end()
	in, err := f.get(ino)
	if err != nil {
		return err
	}
	in.mu.Lock()
	defer f.release(in)
	if in.dead {
		return ErrStale
	}
	var old []byte
	err = ErrNotExist
	if in.rec.flags&flagXattrs != 0 {
		old, err = f.index.get(attrKey(ino, name))
	}
	if err != nil && err != ErrNotExist {
		return err
	}
	b := f.index.batch()
	if err := change(in, old, err == nil, b); err != nil {
		b.cancel()
		return err
	}
	in.rec.implicit = false
	in.touch(false, true)
	in.put(b)
	c.mark(b, 0)
	if err := b.commit(); err != nil {
		return err
	}
	if name == aclAccess || name == aclDefault {
		f.leases.aclChanged(ino)
	}
	c.tell(Change{Ino: ino})
	return nil
}
