package http

import (
	"math/rand/v2"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// A label holds an object's ETag, metadata and tags. Copies pass it on unread, with the stamp that ties it to the data.

// object gives a file that has changed during read a stamp that matches no label.
func (s localSource) object(a *fs.Attr, read func() error) (fs.Object, error) {
	before, err := s.c.Object(a.Ino)
	if err == nil {
		err = read()
	}
	if err != nil {
		return fs.Object{}, err
	}
	o, err := s.c.Object(a.Ino)
	if o.Stamp != before.Stamp || o.Size != a.Size {
		o.Stamp = rand.Uint64() | 1
	}
	return o, err
}

// label gives a copy the label of its original, if the destination is a bucket.
func (t *transfer) label(ino uint64, o fs.Object) error {
	if !t.labels || ino == fs.Root {
		return nil
	}
	if t.from.CopyLabel != nil && !t.public {
		o.Label = t.from.CopyLabel(o.Label)
	}
	return t.to.c.RestoreObject(ino, o)
}

// keepPublic lets the next file that is restored keep a public ACL, if the one that it replaces has that too. Call done afterwards.
func (t *transfer) keepPublic(current place) (done func()) {
	before := t.public
	if t.restoring && current.got && !current.attr.IsDir() && t.from.CopyLabel != nil {
		o, err := t.to.c.Object(current.attr.Ino)
		t.public = err == nil && t.from.CopyLabel(o.Label) != o.Label
	}
	return func() { t.public = before }
}

// dirAttributes gives a directory the attributes and the label of a. It becomes implicit only if it is prunable.
func (t *transfer) dirAttributes(a *fs.Attr, ino uint64, prunable bool) error {
	o, err := t.source.object(a, func() error { return t.attributes(a.Ino, ino, settable(a)) })
	if err != nil {
		return err
	}
	o.Implicit = o.Implicit && prunable
	return t.label(ino, o)
}

// sameLabel reports whether an inode has the label that it has in the version. A change of tags leaves its times alone.
func (r *restorer) sameLabel(ino uint64) bool {
	was, wasErr := r.from.c.Object(ino)
	is, isErr := r.to.c.Object(ino)
	return wasErr == nil && isErr == nil && was.Label == is.Label
}
