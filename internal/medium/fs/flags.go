package fs

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Flags protect a file or directory from every client, as those of chattr(1) do. They have
// the values of Linux.
type Flags uint32

const (
	// Immutable refuses every change, but for the time of access and the flags.
	Immutable Flags = 0x10
	// AppendOnly lets a file grow at its end, and a directory gain entries.
	AppendOnly Flags = 0x20

	anyFlag = Immutable | AppendOnly
)

// flagsAttr is the extended attribute that holds an inode's Flags, in 4 bytes. A release
// that does not know it keeps it, which it would not do for spare bits of the record. Clients
// do not see it, so copying a file's attributes does not freeze the copy.
const flagsAttr = "trusted.atoll.flags"

// flagsOf returns the flags of a locked inode. A file that versioning keeps is immutable (F20, F21).
func (f *FS) flagsOf(in *inode) (Flags, error) {
	if !in.isDir() {
		if kept, err := f.isKept(in); kept || err != nil {
			return Immutable, err
		}
	}
	return f.storedFlags(in)
}

// storedFlags returns what SetFlags has given a locked inode. It reads the index at most once for it.
func (f *FS) storedFlags(in *inode) (Flags, error) {
	if in.hasFlags || in.rec.flags&flagXattrs == 0 {
		return in.flags, nil
	}
	err := f.index.view(attrKey(in.ino, flagsAttr), func(v []byte) error {
		if len(v) != 4 {
			return fmt.Errorf("flags of inode %d have %d bytes: %w", in.ino, len(v), atoll.ErrCorrupt)
		}
		in.flags = Flags(binary.LittleEndian.Uint32(v)) & anyFlag
		return nil
	})
	if err != nil && err != ErrNotExist {
		return 0, err
	}
	in.hasFlags = true
	return in.flags, nil
}

// forbid returns ErrPerm if a locked inode has one of the flags.
func (f *FS) forbid(in *inode, which Flags) error {
	flags, err := f.flagsOf(in)
	if err == nil && flags&which != 0 {
		err = ErrPerm
	}
	return err
}

// forbidStored is forbid for the calls that may change a version.
func (f *FS) forbidStored(in *inode) error {
	flags, err := f.storedFlags(in)
	if err == nil && flags != 0 {
		err = ErrPerm
	}
	return err
}

// forbidIf is forbid for a change that an append-only inode allows if appends is true.
func (f *FS) forbidIf(in *inode, appends bool) error {
	if appends {
		return f.forbid(in, Immutable)
	}
	return f.forbid(in, anyFlag)
}

// unprotected returns ErrPerm if an inode has a flag. It is for the trash, which
// must not take a file whose removal is then refused.
func (f *FS) unprotected(ino uint64) error {
	flags, err := f.trash.c.Flags(ino)
	if err == nil && flags != 0 {
		return ErrPerm
	}
	return failure(err)
}

// permitted returns ErrPerm unless the flags of all inodes of a rename allow it.
func (m *move) permitted() error {
	for _, in := range m.locked {
		gains := in == m.to && in != m.from && m.victim == nil
		if err := m.f.forbidIf(in, gains); err != nil {
			return err
		}
	}
	return cmp.Or(m.protectVersions(), m.forbidUnretained())
}

// Flags returns an inode's flags.
func (c *Client) Flags(ino uint64) (Flags, error) {
	in, err := c.f.enterInode(ino)
	if err != nil {
		return 0, err
	}
	defer c.f.exitInode(in)
	return c.f.flagsOf(in)
}

// StoredFlags is Flags without what versioning adds.
func (c *Client) StoredFlags(ino uint64) (Flags, error) {
	in, err := c.f.enterInode(ino)
	if err != nil {
		return 0, err
	}
	defer c.f.exitInode(in)
	return c.f.storedFlags(in)
}

// SetFlags replaces an inode's flags, and returns ErrUnsupported for unknown ones. The caller checks that its
// user is privileged. Clearing all flags needs no free space.
func (c *Client) SetFlags(ino uint64, flags Flags) error {
	if flags&^anyFlag != 0 {
		return ErrUnsupported
	}
	if flags != 0 {
		if err := c.f.admit(c.f.open, entryBytes); err != nil {
			return err
		}
	}
	return c.editXattr(ino, flagsAttr, func(in *inode, _ []byte, _ bool, b *batch) error {
		if !in.isDir() && c.f.forbidStored(in) == nil { // Flags from before versioning can be cleared, or S3 could never delete the file.
			if err := c.f.forbidKept(in); err != nil {
				return err
			}
		}
		if flags == 0 {
			b.delete(attrKey(ino, flagsAttr))
		} else {
			b.set(attrKey(ino, flagsAttr), binary.LittleEndian.AppendUint32(nil, uint32(flags)))
			in.rec.flags |= flagXattrs
		}
		in.flags, in.hasFlags = flags, true
		return nil
	})
}

// changeXattr is editXattr for the attributes that clients may change.
func (c *Client) changeXattr(ino uint64, name string, change func(in *inode, old []byte, there bool, b *batch) error) error {
	return c.editXattr(ino, name, func(in *inode, old []byte, there bool, b *batch) error {
		if name == flagsAttr {
			return ErrPerm
		}
		if err := c.f.forbid(in, anyFlag); err != nil {
			return err
		}
		return change(in, old, there, b)
	})
}
