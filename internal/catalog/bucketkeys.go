package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// versionSeparator is api.BucketVersionSeparator.
const versionSeparator = "--at--"

// bucketName returns the name of the key's bucket without a version.
func (k *AccessKey) bucketName() string {
	name, _, _ := strings.Cut(k.Bucket, versionSeparator)
	return name
}

// setBucket binds the key to a medium, under its present name.
func (k *AccessKey) setBucket(m Medium) {
	k.BucketID, k.Bucket = m.ID, m.Name+k.Bucket[len(k.bucketName()):]
}

// findBuckets gives the keys that have a BucketID the present name of that medium, and sets BucketDeleted.
func (c *AccessKeyRecords) findBuckets(ctx context.Context, keys []AccessKey) error {
	targets := make([]Grant, len(keys))
	for i, k := range keys {
		targets[i].Medium = k.BucketID
	}
	media, err := c.media.GrantedMedia(ctx, targets)
	if err != nil {
		return err
	}
	for i := range keys {
		m, found := media[keys[i].BucketID]
		if found && !strings.Contains(m.Name, versionSeparator) { // S3 would take such a name for another bucket's version.
			keys[i].setBucket(m)
		}
		keys[i].BucketDeleted = keys[i].BucketID != 0 && (!found || m.State != MediumLive)
	}
	return nil
}

// bindKeysTo gives a BucketID to the keys that reach a medium by its name, before it loses that name or its owner.
// That changes nobody's rights, so it need not be in the same transaction, which could not hold all keys.
func (c *AccessKeyRecords) bindKeysTo(ctx context.Context, m Medium) error {
	if m.Kind != KindFS || strings.Contains(m.Name, "/") {
		return nil
	}
	outdated := func(k AccessKey) bool {
		if k.BucketID != 0 {
			return k.BucketID == m.ID && k.bucketName() != m.Name && !strings.Contains(m.Name, versionSeparator)
		}
		return k.bucketName() == m.Name && (k.BucketOwner == "" || k.BucketOwner == cmp.Or(m.Owner, Root))
	}
	for cached := false; ; {
		keys, err := c.storedAccessKeys(ctx)
		if err != nil {
			return err
		}
		keys = slices.DeleteFunc(keys, func(k AccessKey) bool { return !outdated(k) })
		if len(keys) == 0 && cached { // A gateway may still have such a key without its ID.
			return retry.Sleep(ctx, atoll.S3RevokeWait)
		}
		if len(keys) == 0 {
			return nil
		}
		for part := range slices.Chunk(keys, maxTxnOps-1) {
			w, t := c.mark(), Txn{Read: []string{accessKeyPrefix + part[0].ID}}
			for _, k := range part {
				cached = cached || k.BucketID == 0
				k.setBucket(m)
				t.If = append(t.If, Cmp{Key: accessKeyPrefix + k.ID, Rev: k.Rev})
				t.Then = append(t.Then, Op{Key: accessKeyPrefix + k.ID, Value: encode(w, k)})
			}
			if _, _, err := c.commit(ctx, w, t); err != nil { // The next round finds those that have lost a race.
				return fmt.Errorf("bind the access keys of %q: %w", m.Name, err)
			}
		}
	}
}

// RebindAccessKey gives a key whose bucket was deleted the one that this very key has created in its place.
func (c *AccessKeyRecords) RebindAccessKey(ctx context.Context, id string, bucket atoll.MediumID) error {
	ctx, done := bound(ctx)
	defer done()
	for {
		k, err := c.AccessKey(ctx, id)
		if err != nil || !k.BucketDeleted {
			return err
		}
		k.BucketID = bucket
		if _, err := c.putAt(ctx, accessKeyPrefix+id, k.Rev, k); err != errRaced {
			return err
		}
	}
}
