package catalog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Both clusters of a mirror can have a key as their own after the roles have changed. That the source does not offer a
// key proves nothing then, since it may never have got it. So a mirror's record lists the revoked ones.
//
// A revocation is only a deletion, which even a full etcd accepts, and listing it may fail. So each key that a mirror
// may carry gets a marker and a guard beforehand. A revocation deletes the guard with the key, so a marker without a
// guard is a revocation that is yet to be listed. A missing key proves nothing: servers of 0.5.0 know neither record,
// and also remove keys that are not revoked.

const (
	// keyMarkerPrefix has the markers by fingerprint: each is an AccessKey without its secret and limits.
	keyMarkerPrefix = root + "s3key-marker/"
	// keyGuardPrefix has the guards by fingerprint, which are empty.
	keyGuardPrefix = root + "s3key-guard/"
)

// maxRevokedKeys bounds that list, which the follower reads with each snapshot.
const maxRevokedKeys = maxUserAccessKeys

// Fingerprint identifies a key in all clusters. An ID that is imported again gets another.
func (k *AccessKey) Fingerprint() string { return fingerprint(k.ID, k.Created) }

// Fingerprint is AccessKey.Fingerprint.
func (k CarriedKey) Fingerprint() string { return fingerprint(k.ID, k.Created) }

func (k *AccessKey) markerKey() string { return keyMarkerPrefix + k.Fingerprint() }

func (k *AccessKey) guardKey() string { return keyGuardPrefix + k.Fingerprint() }

// untrack returns the operations that delete a key's marker and guard.
func (k *AccessKey) untrack() []Op {
	return []Op{{Key: k.markerKey(), Delete: true}, {Key: k.guardKey(), Delete: true}}
}

func fingerprint(id string, created time.Time) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", id, created.UnixNano()))
	return fmt.Sprintf("%x", sum[:8])
}

// RevokeAccessKeys deletes keys, and lists them in the mirrors that may have carried them. If that fails,
// TrackAccessKeys does it later.
func (c *AccessKeyRecords) RevokeAccessKeys(ctx context.Context, keys ...AccessKey) error {
	for _, k := range keys {
		if err := c.deleteAccessKey(ctx, k.ID, Op{Key: k.guardKey(), Delete: true}); err != nil {
			return err
		}
	}
	active := slices.DeleteFunc(slices.Clone(keys), func(k AccessKey) bool { return k.Standby })
	if err := c.listRevoked(ctx, active); err != nil {
		c.log.WarnContext(ctx, "revoked access keys not listed in the mirrors; their next snapshot does that", "err", err)
	}
	return nil
}

// TrackAccessKeys gives a marker to the keys that a mirror may carry, and lists the revocations that were not listed.
// Call it before keys are sent, and before they are accepted.
func (c *AccessKeyRecords) TrackAccessKeys(ctx context.Context, m Mirror) error {
	carries, err := c.mayCarry(ctx, m)
	if err != nil {
		return fmt.Errorf("track the access keys of mirror %q: %w", m.Name, err)
	}
	// One scan shows keys, markers and guards at one revision.
	kvs, _, err := c.scan(ctx, strings.TrimSuffix(accessKeyPrefix, "/"), "", 0)
	keys, markers, guards := []AccessKey{}, map[string]AccessKey{}, map[string]int64{}
	for i := 0; i < len(kvs) && err == nil; i++ {
		k := AccessKey{Rev: kvs[i].Mod}
		switch err = decode(kvs[i], &k); {
		case strings.HasPrefix(kvs[i].Key, keyGuardPrefix):
			guards[kvs[i].Key] = k.Rev
		case strings.HasPrefix(kvs[i].Key, keyMarkerPrefix):
			markers[kvs[i].Key] = k
		case !k.Standby:
			keys = append(keys, k)
		}
	}
	for _, k := range keys {
		if err == nil && carries(k) && markers[k.markerKey()].Rev < k.Rev {
			err = c.putMarker(ctx, k)
		}
		delete(markers, k.markerKey())
	}
	var revoked []AccessKey
	for _, k := range slices.SortedFunc(maps.Values(markers), func(a, b AccessKey) int { return cmp.Compare(a.Rev, b.Rev) }) {
		if guard := guards[k.guardKey()]; guard == 0 {
			revoked = append(revoked, k)
		} else if err == nil { // The key is on standby, or has ended only here.
			err = c.deleteMarker(ctx, k, guard)
		}
	}
	if err == nil {
		err = c.listRevoked(ctx, revoked)
	}
	return wrapf(err, "track the access keys of mirror %q", m.Name)
}

// putMarker writes a key's marker and guard. It does nothing if the key has changed since it was read.
func (c *AccessKeyRecords) putMarker(ctx context.Context, k AccessKey) error {
	ctx, done := bound(ctx)
	defer done()
	w, marker := c.mark(), AccessKey{ID: k.ID, Created: k.Created, User: k.User, BucketOwner: k.BucketOwner, Mirrors: k.Mirrors}
	_, _, err := c.commit(ctx, w, Txn{
		If:   []Cmp{{Key: accessKeyPrefix + k.ID, Rev: k.Rev}},
		Then: []Op{{Key: k.markerKey(), Value: encode(w, marker)}, {Key: k.guardKey(), Value: encode(w, struct{}{})}},
		Read: []string{k.markerKey()},
	})
	return err
}

// deleteMarker deletes a key's marker and guard, if the guard has the revision guardRev, which is 0 for none.
func (c *AccessKeyRecords) deleteMarker(ctx context.Context, k AccessKey, guardRev int64) error {
	ctx, done := bound(ctx)
	defer done()
	_, _, err := c.commit(ctx, "", Txn{If: []Cmp{{Key: k.guardKey(), Rev: guardRev}}, Then: k.untrack(), Read: []string{k.markerKey()}})
	return err
}

// mayCarry returns a function that reports whether a mirror has brought a key, or may have sent it.
func (c *AccessKeyRecords) mayCarry(ctx context.Context, m Mirror) (func(AccessKey) bool, error) {
	media, err := c.media.MediaOf(ctx, m.Media)
	owners := map[string]bool{}
	for _, rec := range media {
		if rec.Kind == KindFS {
			owners[cmp.Or(rec.Owner, Root)] = true
		}
	}
	return func(k AccessKey) bool {
		return slices.Contains(k.Mirrors, m.ID) || owners[cmp.Or(k.BucketOwner, k.User)]
	}, err
}

// listRevoked lists deleted keys in all mirrors that may have carried them, and then deletes their markers.
func (c *AccessKeyRecords) listRevoked(ctx context.Context, keys []AccessKey) error {
	if len(keys) == 0 {
		return nil
	}
	for _, m := range c.State().Mirrors {
		if err := c.listRevokedIn(ctx, m, keys); err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return fmt.Errorf("list revoked keys in mirror %q: %w", m.Name, err)
		}
	}
	for _, k := range keys {
		if err := c.deleteMarker(ctx, k, 0); err != nil {
			return err
		}
	}
	return nil
}

func (c *AccessKeyRecords) listRevokedIn(ctx context.Context, m Mirror, keys []AccessKey) error {
	carries, err := c.mayCarry(ctx, m)
	if err != nil {
		return err
	}
	var revoked []string
	for _, k := range keys {
		if carries(k) {
			revoked = append(revoked, k.Fingerprint())
		}
	}
	if len(revoked) == 0 {
		return nil
	}
	_, err = c.remotes.UpdateMirror(ctx, m, func(m *Mirror) error {
		all := append(slices.DeleteFunc(m.RevokedKeys, func(old string) bool { return slices.Contains(revoked, old) }), revoked...)
		m.RevokedKeys = all[max(len(all)-maxRevokedKeys, 0):]
		return nil
	})
	return err
}
