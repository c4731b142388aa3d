package fs

import "cmp"

// This file has the calls that only copies and the restore of a path need.

// MakeScratch is Make for a directory in which files are prepared for other directories. It passes on no default ACL.
func (c *Client) MakeScratch(parent uint64, name string, m Make) (Attr, error) {
	a, err := c.Make(parent, name, m)
	if err != nil {
		return a, err
	}
	if err := c.RemoveXattr(a.Ino, aclDefault); err != ErrNoAttr {
		return a, err
	}
	return a, nil
}

// RemoveScratch removes a file or an empty directory, and bypasses the trash.
func (c *Client) RemoveScratch(parent uint64, name string, isDir bool) error {
	return c.remove(parent, name, isDir, nil)
}

// RestoreObject gives an inode the label and change stamp of an object. A file must have exactly that object's
// data (F13). A directory keeps its label if the object has none.
func (c *Client) RestoreObject(ino uint64, o Object) error {
	if o.Label == "" && !o.Implicit {
		return nil
	}
	if len(o.Label) > MaxLabel {
		return ErrAttrTooBig
	}
	defer c.settle()
	f := c.f
	now, err := c.Object(ino)
	if err == nil {
		err = f.BecomeBucket()
	}
	if err == nil && len(o.Label) > len(now.Label) {
		err = cmp.Or(c.admitName(len(o.Label)), f.purse.pay(int64(len(o.Label))))
	}
	if err == nil {
		err = c.beginOn(ino)
	}
	if err != nil {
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
	if in.rec.Sequence != 0 {
		if in.isDir() && cmp.Or(o.Label, in.rec.label) == in.rec.label {
			return nil
		}
		return ErrPerm
	}
	if !in.isDir() {
		in.rec.stamp = o.Stamp
	} else if o.Label != "" && o.Label != in.rec.label { // The directory's key arrives now.
		f.noteRename(in)
	}
	in.rec.label = cmp.Or(o.Label, in.rec.label)
	in.rec.implicit, in.published = o.Implicit && in.rec.label == "", 0
	b := f.index.batch()
	in.put(b)
	return b.commit()
}
