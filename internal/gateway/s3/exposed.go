package s3

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// No restore makes an object public that was private or absent just before. This file has what restores need for that.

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

// EachExposed calls found for each object that has the ACL public-read in then, and is missing or lacks that ACL in now.
// A now of nil has no objects. It stops at the first error.
func EachExposed(ctx context.Context, then, now *fs.Client, found func(key string, ino uint64) error) error {
	w := &walker{store: store{then}, ctx: ctx, from: "\x00", skipTrash: true}
	w.visit = func(key string, stored *fs.Object) error {
		if l, err := decodeLabel(stored.Label); err != nil || !stored.IsKey() || !l.hasPublicACL() { // A damaged label makes nothing public.
			return nil
		}
		if now != nil && (store{now}).isPublic(key) {
			return nil
		}
		return found(key, stored.Ino)
	}
	return w.run()
}

// isPublic reports whether a key certainly has the ACL public-read. Damage must not keep a restore from repairing it.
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

// RenewedDirLabel returns the label of a directory's key that a restore puts again now. It has no ACL.
func RenewedDirLabel(text string) string {
	l, err := decodeLabel(PrivateLabel(text))
	if err != nil {
		return text
	}
	return l.ofDir()
}
