package s3

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// An object's ACL is stored with the object, in its label, so a restore would bring back an ACL that has been withdrawn.
// This file lets restores keep one rule: an object is public afterwards only if its key was public just before.
//
// For example, a version has "a", "b" and "c" with the ACL public-read. Since then, "b" was made private and "c" was
// deleted. Before the restore, EachExposed finds "b" and "c". After it, and before any client is served, MakePrivate
// takes their ACLs away. A restore that cannot read the current objects uses BlockPublicObjects instead.
//
// The functions on rules take the JSON of Rules, as a medium's record stores it.

// AllowsPublicObjects reports whether ACLs make objects public under a bucket's stored rules.
func AllowsPublicObjects(rules string) bool {
	var r Rules
	return json.Unmarshal([]byte(rules), &r) == nil && r.allowsPublicObjects()
}

// MayHavePublicACLs reports whether a bucket's stored rules allow public objects, or only block them for now.
func MayHavePublicACLs(rules string) bool {
	var r Rules
	return json.Unmarshal([]byte(rules), &r) == nil && (r.PublicACL || r.Block != nil)
}

// BlockPublicObjects returns stored rules under which no object's ACL counts, and that are otherwise the same.
func BlockPublicObjects(rules string) (string, error) {
	var r Rules
	if err := json.Unmarshal([]byte(rules), &r); err != nil {
		return "", err
	}
	block := r.block()
	block.BlockACLs = true
	r.setBlock(&block)
	text, err := json.Marshal(r)
	return string(text), err
}

func (l label) hasPublicACL() bool { return slices.Contains(l.headers, pair{headerACL, aclPublic}) }

// EachExposed calls found for each object that a restore of version would make public: it has the ACL public-read there,
// and is missing or lacks that ACL in current. A current of nil has no objects. It stops at the first error.
func EachExposed(ctx context.Context, version, current *fs.Client, found func(key string, ino uint64) error) error {
	w := &walker{store: store{version}, ctx: ctx, from: "\x00", skipTrash: true}
	w.visit = func(key string, stored *fs.Object) error {
		if l, err := decodeLabel(stored.Label); err != nil || !stored.IsKey() || !l.hasPublicACL() { // A damaged label makes nothing public.
			return nil
		}
		if current != nil && (store{current}).isPublic(key) {
			return nil
		}
		return found(key, stored.Ino)
	}
	return w.run()
}

// isPublic reports whether a key certainly has the ACL public-read. An object that cannot be read counts as private, since
// an error would prevent the restore that repairs it.
func (s store) isPublic(key string) bool {
	o, err := s.findKey(key)
	if err == nil {
		s.release(o.Ino)
	}
	return err == nil && o.hasPublicACL()
}

// MakePrivate durably takes the ACL public-read from objects. It needs no free space.
func MakePrivate(c *fs.Client, inodes []uint64) error {
	for _, ino := range inodes {
		if err := c.RestrictLabel(ino, PrivateLabel); err != nil {
			return err
		}
	}
	return c.SyncObjects()
}

// RenewedDirLabel returns the label for a directory's key, such as "photos/", that a restore puts again: the old one
// without its ACL, and with the present time.
func RenewedDirLabel(text string) string {
	l, err := decodeLabel(PrivateLabel(text))
	if err != nil {
		return text
	}
	return l.ofDir()
}
