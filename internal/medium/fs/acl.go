package fs

import "encoding/binary"

// Names of the attributes that are ACLs.
const (
	aclAccess  = "system.posix_acl_access"
	aclDefault = "system.posix_acl_default"
)

// Tags of an ACL's entries.
const (
	aclUserObj  = 1
	aclUser     = 2
	aclGroupObj = 4
	aclGroup    = 8
	aclMask     = 16
	aclOther    = 32
)

// acl is a POSIX ACL as the kernel writes it: a version, then entries of a tag, a
// permission and an id.
type acl []byte

const (
	aclVersion   = 2
	aclHead      = 4
	aclEntrySize = 8
)

// valid tells whether it is an ACL with the entries that must be there, in order.
func (a acl) valid() bool {
	if len(a) < aclHead+3*aclEntrySize || (len(a)-aclHead)%aclEntrySize != 0 || binary.LittleEndian.Uint32(a) != aclVersion {
		return false
	}
	seen, named, last := uint16(0), false, uint16(0)
	for i := range a.len() {
		tag, perm := a.entry(i)
		switch {
		case tag < last || tag&(tag-1) != 0 || tag == 0 || tag > aclOther || perm > 7:
			return false
		case tag == aclUser || tag == aclGroup:
			named = true
		case seen&tag != 0:
			return false
		}
		seen |= tag
		last = tag
	}
	const must = aclUserObj | aclGroupObj | aclOther
	return seen&must == must && (!named || seen&aclMask != 0)
}

func (a acl) len() int { return (len(a) - aclHead) / aclEntrySize }

func (a acl) entry(i int) (tag, perm uint16) {
	e := a[aclHead+i*aclEntrySize:]
	return binary.LittleEndian.Uint16(e), binary.LittleEndian.Uint16(e[2:])
}

// bits returns where the permission of a tag is in a mode; mask tells whether the
// ACL has a mask, which then stands for the group. -1: nowhere.
func bits(tag uint16, mask bool) int {
	switch {
	case tag == aclUserObj:
		return 6
	case tag == aclMask, tag == aclGroupObj && !mask:
		return 3
	case tag == aclOther:
		return 0
	}
	return -1
}

// more tells whether the ACL says more than a mode can.
func (a acl) more() bool { return a.len() > 3 }

func (a acl) masked() bool {
	for i := range a.len() {
		if tag, _ := a.entry(i); tag == aclMask {
			return true
		}
	}
	return false
}

// mode returns the permission bits that the ACL means.
func (a acl) mode() (mode uint32) {
	mask := a.masked()
	for i := range a.len() {
		tag, perm := a.entry(i)
		if s := bits(tag, mask); s >= 0 {
			mode |= uint32(perm) << s
		}
	}
	return mode
}

// with returns the ACL with the permissions of a mode; with narrow it loses only
// what the mode does not have, as for a new file.
func (a acl) with(mode uint32, narrow bool) acl {
	b := append(acl(nil), a...)
	mask := a.masked()
	for i := range a.len() {
		tag, perm := a.entry(i)
		s := bits(tag, mask)
		if s < 0 {
			continue
		}
		now := uint16(mode >> s & 7)
		if narrow {
			now &= perm
		}
		binary.LittleEndian.PutUint16(b[aclHead+i*aclEntrySize+2:], now)
	}
	return b
}

// setACL is what SetXattr does for ACLs: it returns whether the attribute is to be
// kept. in is locked.
func (in *inode) setACL(name string, value []byte) (keep bool, err error) {
	a := acl(value)
	if len(value) > 0 && !a.valid() {
		return false, ErrInvalid
	}
	if in.rec.mode&typeMask == modeLink {
		return false, ErrUnsupported
	}
	if name == aclDefault {
		if !in.isDir() && len(value) > 0 {
			return false, ErrAccess
		}
		in.rec.flags &^= flagDefault
		if len(value) > 0 {
			in.rec.flags |= flagDefault
		}
		return len(value) > 0, nil
	}
	if len(value) == 0 {
		return false, nil
	}
	in.rec.mode = in.rec.mode&^0o777 | a.mode()
	return a.more(), nil
}

// inherit gives a new inode what the default ACL of its directory says, and tells
// whether there is one.
func (f *FS) inherit(b *batch, dir, in *inode) (bool, error) {
	if dir.rec.flags&flagDefault == 0 || in.rec.mode&typeMask == modeLink {
		return false, nil
	}
	v, err := f.index.get(attrKey(dir.ino, aclDefault))
	if err == ErrNotExist {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if in.isDir() {
		b.set(attrKey(in.ino, aclDefault), v)
		in.rec.flags |= flagXattrs | flagDefault
	}
	a := acl(v).with(in.rec.mode, true)
	in.rec.mode = in.rec.mode&^0o777 | a.mode()
	if a.more() {
		b.set(attrKey(in.ino, aclAccess), a)
		in.rec.flags |= flagXattrs
	}
	return true, nil
}

// chmodACL keeps an access ACL in step with the mode. in is locked.
func (f *FS) chmodACL(b *batch, in *inode) error {
	access, err := f.aclOf(in, aclAccess)
	if err == nil && access != nil {
		b.set(attrKey(in.ino, aclAccess), access.with(in.rec.mode, false))
	}
	return err
}
