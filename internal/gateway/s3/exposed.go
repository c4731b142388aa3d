package s3

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// AllowsPublicObjects reports whether ACLs make objects public under a bucket's stored rules.
func AllowsPublicObjects(rules string) bool {
	var r Rules
	return json.Unmarshal([]byte(rules), &r) == nil && r.allowsPublicObjects()
}

func (l label) hasPublicACL() bool { return slices.Contains(l.headers, pair{headerACL, aclPublic}) }

// EachExposed calls found with the key of each object that has the ACL public-read in then, and is missing or lacks
// that ACL in now. It stops at the first error.
func EachExposed(ctx context.Context, then, now *fs.Client, found func(key string) error) error {
	present := store{now}
	w := &walker{store: store{then}, ctx: ctx, from: "\x00", skipTrash: true}
	w.visit = func(key string, stored *fs.Object) error {
		if l, err := decodeLabel(stored.Label); err != nil || !stored.IsKey() || !l.hasPublicACL() { // A damaged label makes nothing public.
			return nil
		}
		o, err := present.findKey(key)
		if err == errNoSuchKey {
			return found(key)
		}
		if err != nil {
			return err
		}
		if present.release(o.Ino); o.hasPublicACL() {
			return nil
		}
		return found(key)
	}
	return w.run()
}

// RenewedDirLabel returns the label of a directory's key that a restore puts again now. It has no ACL.
func RenewedDirLabel(text string) string {
	l, err := decodeLabel(PrivateLabel(text))
	if err != nil {
		return text
	}
	return l.ofDir()
}
