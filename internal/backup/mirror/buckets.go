package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
)

const (
	bucketsFormat = 1
	// maxBucketRules exceeds what the S3 gateway lets clients set.
	maxBucketRules = 512 << 10
	// maxRecordRaces bounds the attempts to change a record that others change too.
	maxRecordRaces = 16
)

// bucketAccess carries the rules, owners and access keys of a mirror's buckets from the source to the follower (MR9).
type bucketAccess struct {
	records
	ring      *crypt.Keyring // ring is nil without a cluster key.
	noteEvent func(context.Context, catalog.Event)
	log       *slog.Logger
}

// bucketOffer is what S3 clients need of a mirror's media besides their pages. source.go describes its JSON.
type bucketOffer struct {
	Format  int                  `json:"format"`
	Buckets []offeredBucket      `json:"buckets,omitempty"`
	Keys    []catalog.CarriedKey `json:"keys,omitempty"`
	Revoked []string             `json:"revoked,omitempty"`
}

type offeredBucket struct {
	Index   int                 `json:"index"`
	Name    string              `json:"name"`
	Enabled bool                `json:"enabled,omitempty"`
	Owner   catalog.MirrorOwner `json:"owner"`
	Rules   string              `json:"rules,omitempty"`
	Account string              `json:"account,omitempty"` // This is catalog.User.Account of the owner.
}

// offerBuckets returns the JSON of a bucketOffer, or "" if the mirror has no buckets.
func (ba *bucketAccess) offerBuckets(ctx context.Context, m catalog.Mirror) (string, error) {
	offer := bucketOffer{Format: bucketsFormat}
	for i := range m.Media {
		rec, err := ba.member(ctx, m, i)
		if err != nil {
			return "", err
		}
		if !settings.HasBucketPages(rec) {
			continue
		}
		name := cmp.Or(rec.Owner, catalog.Root)
		u, err := ba.cat.User(ctx, name)
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return "", err
		}
		offer.Buckets = append(offer.Buckets, offeredBucket{
			Index: i, Name: rec.Name, Enabled: settings.IsBucket(rec), Rules: settings.BucketRules.Of(rec),
			Owner: catalog.MirrorOwner{Name: name, Strict: u.Strict, Directory: u.Directory}, Account: u.Account(),
		})
	}
	if len(offer.Buckets) == 0 {
		return "", nil
	}
	var err error
	if offer.Keys, err = ba.keysFor(ctx, m, offer.Buckets); err != nil {
		return "", err
	}
	if err := ba.trackKeys(ctx, m); err != nil {
		return "", err
	}
	if m, err = ba.find(ctx, m.Name, m.ID); err != nil {
		return "", err
	}
	offer.Revoked = m.RevokedKeys
	text, err := json.Marshal(offer)
	return string(text), err
}

// refuseObjectLock keeps a bucket with Object Lock from following another cluster, which could send it any contents.
func (ba *bucketAccess) refuseObjectLock(ctx context.Context, m catalog.Mirror) error {
	for i := range m.Media {
		if rec, err := ba.member(ctx, m, i); err == nil && rec.HasObjectLock() { // Its step refuses it too, and reports any error.
			return api.WithHint(fmt.Errorf("bucket %q has Object Lock, so it cannot follow another cluster: %w", rec.Name, atoll.ErrDenied),
				"stop its writers, let the follower catch up, and promote that with --force")
		}
	}
	return nil
}

// bucketOf returns the first of buckets that a key was made for: as a key of its owner, or limited to it.
func bucketOf(buckets []offeredBucket, user, limit, limitOwner string) (offeredBucket, bool) {
	for _, b := range buckets {
		ownersKey := limit == "" && user == b.Owner.Name
		limitedKey := limit == b.Name && cmp.Or(limitOwner, user) == b.Owner.Name
		if b.Enabled && (ownersKey || limitedKey) {
			return b, true
		}
	}
	return offeredBucket{}, false
}

// keysFor returns the keys of buckets. An administrator's key for one bucket becomes a key of its
// owner, with the same reach, because the follower makes nobody an administrator. That of an administrator of single
// sign-on is left out, because it would no longer end with the person's account.
func (ba *bucketAccess) keysFor(ctx context.Context, m catalog.Mirror, buckets []offeredBucket) (carried []catalog.CarriedKey, err error) {
	keys, err := ba.cat.AccessKeys(ctx)
	if err != nil {
		return nil, err
	}
	users := map[string]catalog.User{}
	for _, k := range keys {
		b, found := bucketOf(buckets, k.User, k.Bucket, k.BucketOwner)
		beyondLimit := func(b offeredBucket) bool {
			return (b.Owner.Name == k.User || k.User == catalog.Root) && !slices.Contains(k.OnlyBuckets, m.Media[b.Index])
		}
		if !found || len(k.OnlyBuckets) > 0 && slices.ContainsFunc(buckets, beyondLimit) { // The limit does not travel.
			continue
		}
		u, known := users[k.User]
		if !known {
			if u, err = ba.cat.User(ctx, k.User); err != nil && !errors.Is(err, atoll.ErrNotExist) {
				return nil, err
			}
			users[k.User] = u
		}
		if !k.Usable(u) || k.Review != "" && k.Paused(u) || u.Suspended() || u.Name != b.Owner.Name && (!u.Admin || u.SignOn != nil) {
			continue
		}
		c, err := k.Carried(ba.ring)
		if err != nil {
			return nil, err
		}
		c.User = b.Owner.Name
		carried = append(carried, c)
	}
	return carried, nil
}

// parseBuckets returns the zero offer for "" and for a format that it does not know.
func parseBuckets(text string, media int) (offer bucketOffer, err error) {
	if text == "" {
		return offer, nil
	}
	err = json.Unmarshal([]byte(text), &offer)
	if offer.Format > bucketsFormat {
		return bucketOffer{}, nil
	}
	if err != nil || offer.Format != bucketsFormat || len(offer.Buckets) > media {
		return bucketOffer{}, fmt.Errorf("the description of the buckets cannot be read: %w", atoll.ErrInvalid)
	}
	for _, b := range offer.Buckets {
		validRules := b.Rules == "" || len(b.Rules) <= maxBucketRules && json.Valid([]byte(b.Rules))
		validOwner := catalog.CheckUserName(b.Owner.Name) == nil && (b.Owner.Directory == "" || catalog.ValidateDirectory(b.Owner.Directory) == nil)
		if b.Index < 0 || b.Index >= media || !validRules || !validOwner {
			return bucketOffer{}, fmt.Errorf("the description of bucket %.80q is malformed: %w", b.Name, atoll.ErrInvalid)
		}
	}
	return offer, nil
}

// followBuckets gives a follower's buckets the rules and owners of the other cluster's, and puts their keys on standby (MR9).
func (ba *bucketAccess) followBuckets(ctx context.Context, m catalog.Mirror, r *atollv1.ExchangeMirrorResponse) error {
	offer, err := parseBuckets(r.Buckets, len(m.Media))
	if len(offer.Buckets) == 0 {
		return ba.tolerate(m, err)
	}
	if m, err = ba.find(ctx, m.Name, m.ID); err == nil {
		err = requirePending(m, r.Newest)
	}
	if err != nil {
		return err
	}
	var sameName []offeredBucket // Under another name, a bucket is not the one that the keys were made for.
	var owners []catalog.MirrorOwner
	for _, b := range offer.Buckets {
		rec, err := ba.followBucket(ctx, m, b)
		if err := ba.tolerate(m, err); err != nil {
			return err
		}
		if err == nil && rec.Name == b.Name {
			sameName = append(sameName, b)
		}
		if b.Owner.Account = b.Account; err == nil && !slices.Contains(owners, b.Owner) {
			owners = append(owners, b.Owner)
		}
	}
	if err := ba.trackKeys(ctx, m); err != nil {
		return err
	}
	m, err = ba.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		now.Owners = owners
		return requirePending(*now, r.Newest)
	})
	if err != nil {
		return err
	}
	if err := ba.followRevocations(ctx, m, offer.Revoked); err != nil {
		return err
	}
	return ba.followKeys(ctx, m, slices.DeleteFunc(offer.Keys, func(k catalog.CarriedKey) bool {
		b, found := bucketOf(sameName, k.User, k.Bucket, k.BucketOwner)
		return !found || k.User != b.Owner.Name || slices.Contains(m.RevokedKeys, k.Fingerprint())
	}))
}

// trackKeys completes the mirror's list of revoked keys. While the catalog is full, that waits for a later snapshot.
func (ba *bucketAccess) trackKeys(ctx context.Context, m catalog.Mirror) error {
	return ba.tolerate(m, ba.cat.TrackAccessKeys(ctx, m))
}

// followRevocations revokes the keys that the other cluster has revoked, also those that were created here.
func (ba *bucketAccess) followRevocations(ctx context.Context, m catalog.Mirror, revoked []string) error {
	if len(revoked) == 0 {
		return nil
	}
	keys, err := ba.cat.AccessKeys(ctx)
	if err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, fingerprint := range revoked {
		listed[fingerprint] = true
	}
	keys = slices.DeleteFunc(keys, func(k catalog.AccessKey) bool { return k.Standby || !listed[k.Fingerprint()] })
	if err := ba.cat.RevokeAccessKeys(ctx, keys...); err != nil {
		return err
	}
	for _, k := range keys {
		ba.note(ctx, catalog.Event{Text: "revoke access key of user " + k.User + ", as mirror " + m.Name + " says", Object: k.ID})
	}
	return nil
}

// followBucket changes a medium's record if it differs from b.
func (ba *bucketAccess) followBucket(ctx context.Context, m catalog.Mirror, b offeredBucket) (rec catalog.Medium, err error) {
	enabled := ""
	if b.Enabled {
		enabled = api.BucketOn
	}
	err = untilNoConflict(func() (err error) {
		if rec, err = ba.member(ctx, m, b.Index); err != nil {
			return err
		}
		if err := rec.RefuseObjectLock(); err != nil { // Restored metadata have forgotten its promotion.
			return err
		}
		next := rec
		if b.Owner.Name != cmp.Or(rec.Owner, catalog.Root) {
			next.Owner, err = b.Owner.Name, ba.checkOwner(ctx, rec.Name, b.Owner.Name, b.Account)
		}
		settings.BucketRules.Set(&next, b.Rules)
		if err = cmp.Or(err, settings.ChangeProperties(&next, map[string]string{api.BucketProperty: enabled})); err != nil {
			return fmt.Errorf("bucket %q: %w", rec.Name, err)
		}
		if next.Owner != rec.Owner || !maps.Equal(next.Props, rec.Props) {
			old := rec
			if rec, err = ba.cat.UpdateMedium(ctx, next); err == nil {
				ba.noteBucket(ctx, m, old, rec)
			}
		}
		return err
	})
	return rec, err
}

// noteBucket records how a mirror has changed the access to a bucket, and its expiry.
func (ba *bucketAccess) noteBucket(ctx context.Context, m catalog.Mirror, old, now catalog.Medium) {
	inEffect := func(rec catalog.Medium) string {
		if settings.IsBucket(rec) {
			return settings.BucketRules.Of(rec)
		}
		return ""
	}
	changes := s3.ChangesBetween(inEffect(old), inEffect(now))
	if cmp.Or(old.Owner, catalog.Root) != cmp.Or(now.Owner, catalog.Root) {
		changes = append(changes, "change owner of bucket to "+now.Owner)
	}
	for _, change := range changes {
		ba.note(ctx, catalog.Event{Text: change + ", as mirror " + m.Name + " says", Object: now.Name, MediumKind: now.Kind})
	}
}

// note records a change of rights that comes from the other cluster.
func (ba *bucketAccess) note(ctx context.Context, e catalog.Event) {
	if ba.noteEvent != nil {
		e.Kind = "security"
		ba.noteEvent(ctx, e)
	}
}

// followKeys makes offered the keys that a mirror has brought.
func (ba *bucketAccess) followKeys(ctx context.Context, m catalog.Mirror, offered []catalog.CarriedKey) error {
	wanted := map[string]bool{}
	for _, k := range offered {
		wanted[k.ID] = true
	}
	err := ba.eachKey(ctx, m, func(k catalog.AccessKey) error {
		if wanted[k.ID] {
			return nil
		}
		return ba.cat.DetachAccessKey(ctx, k, m.ID, false, ba.ring)
	})
	if err != nil || len(offered) == 0 {
		return err
	}
	return untilNoConflict(func() error {
		keys, err := ba.cat.ImportKeys(ctx, ba.ring)
		for i := 0; i < len(offered) && err == nil; i++ {
			err = ba.tolerate(m, keys.AddStandby(ctx, offered[i], m.ID))
		}
		return err
	})
}

// activateKeys creates the missing owners of a mirror's buckets, and lets clients use the keys on standby.
func (ba *bucketAccess) activateKeys(ctx context.Context, m catalog.Mirror) error {
	users := map[string]catalog.User{}
	for _, o := range m.Owners {
		u, err := ba.ensureOwner(ctx, m, o)
		if err == nil {
			users[o.Name] = u
		}
		if err := ba.tolerate(m, err); err != nil {
			return err
		}
	}
	err := ba.eachKey(ctx, m, func(k catalog.AccessKey) error {
		u, exists := users[k.User]
		if !exists || !k.Standby && (len(k.OnlyBuckets) == 0 || !k.BelongsTo(u)) {
			return nil
		}
		err := ba.confine(ctx, m, &k, u)
		if err == nil {
			err = ba.cat.ActivateAccessKey(ctx, k, u, ba.ring)
		}
		if err == nil && k.Standby {
			text := "activate access key of user " + u.Name + " from mirror " + m.Name
			if len(k.OnlyBuckets) > 0 {
				text += ", only for its buckets"
			}
			ba.note(ctx, catalog.Event{Text: text, Object: k.ID})
		}
		return err
	})
	if err != nil || len(m.Owners) == 0 {
		return err
	}
	return ba.trackKeys(ctx, m)
}

// detachKeys removes the keys on standby of a mirror that ends. The others become this cluster's own.
func (ba *bucketAccess) detachKeys(ctx context.Context, m catalog.Mirror) error {
	return ba.eachKey(ctx, m, func(k catalog.AccessKey) error {
		return ba.cat.DetachAccessKey(ctx, k, m.ID, !k.Standby, ba.ring)
	})
}

// eachKey calls fn for the keys that a mirror has brought. After ErrConflict it reads them again and starts over.
func (ba *bucketAccess) eachKey(ctx context.Context, m catalog.Mirror, fn func(catalog.AccessKey) error) error {
	return untilNoConflict(func() error {
		keys, err := ba.cat.AccessKeys(ctx)
		for i := 0; i < len(keys) && err == nil; i++ {
			if slices.Contains(keys[i].Mirrors, m.ID) {
				err = ba.tolerate(m, fn(keys[i]))
			}
		}
		return err
	})
}

// untilNoConflict repeats a change of records while another server's gets in its way.
func untilNoConflict(change func() error) (err error) {
	for range maxRecordRaces {
		if err = change(); !errors.Is(err, atoll.ErrConflict) {
			break
		}
	}
	return err
}

// tolerate logs an error that no retry cures, and returns any other. A key or an owner that this
// cluster refuses must hold up neither the data nor a promotion.
func (ba *bucketAccess) tolerate(m catalog.Mirror, err error) error {
	for _, kind := range []error{atoll.ErrInvalid, atoll.ErrDenied, atoll.ErrTooLarge, atoll.ErrUnsupported, atoll.ErrNoSpace} {
		if errors.Is(err, kind) {
			ba.log.Warn("rules, owner or access key of a mirrored bucket not taken over", "mirror", m.Name, "err", err)
			return nil
		}
	}
	return err
}
