package fs

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// What a bucket holds when versioning is enabled is as safe from mounts as a version (F21). Inode numbers only rise,
// so one number tells those files from later ones, and enabling visits none of them.

// versioningStart is the value of keyStart.
type versioningStart struct {
	below uint64 // Inodes with lower numbers existed when versioning was last enabled.
	// late says that versioning was enabled by a release that kept no such record, so below is too high.
	late bool
}

const versioningStartSize = 8 + 1

func (s versioningStart) encode() []byte {
	return append(binary.LittleEndian.AppendUint64(nil, s.below), bitIf(s.late, 1))
}

func decodeVersioningStart(b []byte) (versioningStart, error) {
	if len(b) != versioningStartSize || b[8] > 1 {
		return versioningStart{}, fmt.Errorf("the start of a bucket's versioning: %w", atoll.ErrCorrupt)
	}
	return versioningStart{binary.LittleEndian.Uint64(b), b[8] == 1}, nil
}

// covers reports whether a locked inode existed when versioning was enabled. If that time is unknown, a file did
// if S3 has stored it or if its data are older than the bucket, and any directory may have such files.
func (s versioningStart) covers(in *inode) bool {
	certain := !s.late || in.isDir() || in.rec.label != "" || in.rec.stamp == 0 && in.size > 0
	return in.ino < s.below && certain
}

// loadStart reads when versioning was enabled. Without a record, the present opening stands in for that.
func (f *FS) loadStart() error {
	if f.history.config.Load() == nil {
		return nil
	}
	s := versioningStart{below: f.first, late: true}
	err := f.index.view([]byte{keyStart}, func(b []byte) (err error) {
		s, err = decodeVersioningStart(b)
		return err
	})
	f.history.start.Store(&s)
	if err == ErrNotExist {
		return nil
	}
	return err
}

// keepLateStart records the opening that stands in for the start of versioning. Opening writes nothing, so it is
// done with the first new inodes, which a later opening must not take for older ones.
func (f *FS) keepLateStart(b *batch) {
	if s := f.history.start.Load(); s != nil && s.late {
		b.set([]byte{keyStart}, s.encode())
	}
}

// drainWrites has mounts hand over what they have reported as written, which a file could not take once it
// predates versioning. They get no new write leases until resume.
func (f *FS) drainWrites() (resume func(), err error) {
	resume, err = f.suspendWriteLeases(f.open)
	return resume, errors.Join(err, f.Sync(f.open))
}

// predatesVersioning reports whether a locked file or directory was in the bucket when versioning was enabled.
func (f *FS) predatesVersioning(in *inode) (bool, error) {
	s := f.history.start.Load()
	if s == nil || !s.covers(in) || in.gone() || !in.isReg() && !in.isDir() {
		return false, nil
	}
	system, err := f.inSystemDir(in)
	return !system, err
}

// isKept reports whether a locked inode is an object that only a call for its key may change or remove.
func (f *FS) isKept(in *inode) (bool, error) {
	if in.rec.Sequence != 0 || in.isDir() && in.rec.label == "" {
		return in.rec.Sequence != 0, nil
	}
	return f.predatesVersioning(in)
}

// forbidKept returns ErrPerm for such an inode.
func (f *FS) forbidKept(in *inode) error {
	kept, err := f.isKept(in)
	if err == nil && kept {
		err = ErrPerm
	}
	return err
}

// Kept reports whether an inode is a version, or an object from before versioning. Only a call for its key changes it.
func (c *Client) Kept(ino uint64) (bool, error) {
	in, err := c.f.enterInode(ino)
	if err != nil {
		return false, err
	}
	defer c.f.exitInode(in)
	return c.f.isKept(in)
}

// DateAsVersion sets Since for a file in a bucket with versioning. renamed is when a directory above it was last renamed.
// A mount or a restore can give a file any mtime, and a client that reads the bucket as of a time would believe that.
func (o *Object) DateAsVersion(renamed int64) {
	switch {
	case !o.IsRegular():
	case o.Sequence == 0:
		o.Since = max(o.Ctime, renamed)
	default: // Release 0.5.0 left a mount's file its mtime when it became a version.
		o.Since = max(o.Mtime, o.Btime)
	}
}
