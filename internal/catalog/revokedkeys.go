package catalog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Both clusters of a mirror can have a key as their own after the roles have changed. That the source does not offer a
// key proves nothing then, since it may never have got it. So a mirror's record lists the revoked ones.

// maxRevokedKeys bounds that list, which the follower reads with each snapshot.
const maxRevokedKeys = maxUserAccessKeys

// Fingerprint identifies a key in all clusters. An ID that is imported again gets another.
func (k *AccessKey) Fingerprint() string { return fingerprint(k.ID, k.Created) }

// Fingerprint is AccessKey.Fingerprint.
func (k CarriedKey) Fingerprint() string { return fingerprint(k.ID, k.Created) }

func fingerprint(id string, created time.Time) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", id, created.UnixNano()))
	return fmt.Sprintf("%x", sum[:8])
}

// RevokeAccessKeys deletes keys, after it has listed them in the mirrors that may have carried them.
func (c *Catalog) RevokeAccessKeys(ctx context.Context, keys ...AccessKey) error {
	if len(keys) == 0 {
		return nil
	}
	for _, m := range c.State().Mirrors {
		if err := c.listRevoked(ctx, m, keys); err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return fmt.Errorf("revoke access keys in mirror %q: %w", m.Name, err)
		}
	}
	for _, k := range keys {
		if err := c.RemoveAccessKey(ctx, k.ID); err != nil {
			return err
		}
	}
	return nil
}

func (c *Catalog) listRevoked(ctx context.Context, m Mirror, keys []AccessKey) error {
	media, err := c.MediaOf(ctx, m.Media)
	if err != nil {
		return err
	}
	owners := map[string]bool{}
	for _, rec := range media {
		if rec.Kind == KindFS {
			owners[cmp.Or(rec.Owner, Root)] = true
		}
	}
	var revoked []string
	for _, k := range keys {
		if !k.Standby && (slices.Contains(k.Mirrors, m.ID) || owners[cmp.Or(k.BucketOwner, k.User)]) {
			revoked = append(revoked, k.Fingerprint())
		}
	}
	if len(revoked) == 0 {
		return nil
	}
	_, err = c.UpdateMirror(ctx, m, func(m *Mirror) error {
		all := append(slices.DeleteFunc(m.RevokedKeys, func(old string) bool { return slices.Contains(revoked, old) }), revoked...)
		m.RevokedKeys = all[max(len(all)-maxRevokedKeys, 0):]
		return nil
	})
	// A full catalog must not keep a leaked key alive here.
	if errors.Is(err, atoll.ErrNoSpace) {
		return nil
	}
	return err
}
