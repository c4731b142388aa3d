package s3

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
)

// maxTries bounds the attempts to update a record that others change concurrently.
const maxTries = 16

// backend implements gateway.Backend.
type backend struct{ *Frontend }

// accessKey is a key as it is cached.
type accessKey struct {
	*gateway.Key
	record catalog.AccessKey
}

func principal(k *gateway.Key) auth.Principal { return auth.Principal{Name: k.User, Admin: k.Admin} }

// Key implements gateway.Backend.
func (b backend) Key(ctx context.Context, id string) (*gateway.Key, error) {
	k, err := b.keys.get(ctx, id, b.loadKey)
	if err != nil {
		return nil, err
	}
	if k.record.Expired(b.env.Catalog.Clock().Now()) {
		return nil, fmt.Errorf("access key %s has expired: %w", id, atoll.ErrNotExist)
	}
	return k.Key, nil
}

func (b backend) loadKey(ctx context.Context, id string) (accessKey, error) {
	k, err := b.env.Catalog.AccessKey(ctx, id)
	if err != nil {
		return accessKey{}, err
	}
	u, err := b.env.Catalog.User(ctx, k.User)
	if err != nil {
		return accessKey{}, err
	}
	key, err := keyOf(k, &u)
	if err != nil {
		return accessKey{}, err
	}
	if key.Secret, err = k.Secret(b.cfg.Keys); err != nil {
		return accessKey{}, fmt.Errorf("%v: %w", err, atoll.ErrIO) // The fault is the server's, not the client's.
	}
	return accessKey{key, k}, nil
}

// keyOf returns what a key allows, without its secret. It returns ErrNotExist if u, which may be nil, cannot use the key.
func keyOf(k catalog.AccessKey, u *catalog.User) (*gateway.Key, error) {
	who, err := auth.Admit(k.User, u)
	if errors.Is(err, auth.ErrPaused) || err == nil && u != nil && k.Paused(*u) {
		return nil, auth.ErrPaused
	}
	if err != nil || who.Viewer || !k.BelongsTo(*u) {
		return nil, fmt.Errorf("the user of access key %s: %w", k.ID, atoll.ErrNotExist)
	}
	return &gateway.Key{
		ID: k.ID, User: who.Name, Admin: who.Admin, ReadOnly: k.ReadOnly, Bucket: k.Bucket, Prefix: k.Prefix,
		BucketID: k.BucketID, BucketOwner: cmp.Or(k.BucketOwner, k.User), OnlyBuckets: k.OnlyBuckets,
		Granted: func(b gateway.Bucket, write bool) bool {
			return who.Can(actionFor(write), auth.Object{Path: b.Name, ID: b.ID, Owner: b.Owner})
		},
	}, nil
}

// May implements gateway.Backend.
func (backend) May(key *gateway.Key, owner string) bool {
	return principal(key).May(auth.Manage, owner)
}

// isBucket reports whether S3 clients can address a medium.
func isBucket(m catalog.Medium) bool { return settings.IsServed(m) }

func bucketOf(m catalog.Medium) gateway.Bucket {
	return gateway.Bucket{Name: m.Name, ID: m.ID, Owner: cmp.Or(m.Owner, catalog.Root), Created: m.Created, Encrypted: m.Key != nil && !m.Plaintext}
}

func rulesOf(m catalog.Medium) (*gateway.Rules, error) {
	rules := &gateway.Rules{}
	if text := settings.BucketRules.Of(m); text != "" && json.Unmarshal([]byte(text), rules) != nil {
		return nil, fmt.Errorf("the rules of bucket %q: %w", m.Name, atoll.ErrCorrupt)
	}
	return rules, nil
}

// Buckets implements gateway.Backend.
func (b backend) Buckets(ctx context.Context, key *gateway.Key) (list []gateway.Bucket, err error) {
	err = b.env.Catalog.EachMedium(ctx, catalog.KindFS, func(m catalog.Medium) {
		if isBucket(m) && key.Granted(bucketOf(m), false) {
			list = append(list, bucketOf(m))
		}
	})
	return list, err
}

// Find implements gateway.Backend.
func (b backend) Find(ctx context.Context, name string) (gateway.Bucket, error) {
	return b.records.get(ctx, name, b.loadBucket)
}

func (b backend) loadBucket(ctx context.Context, name string) (bucket gateway.Bucket, err error) {
	m, err := b.env.Catalog.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrInvalid) || err == nil && !isBucket(m) {
		err = fmt.Errorf("bucket %q: %w", name, atoll.ErrNotExist)
	}
	if err != nil {
		return bucket, err
	}
	bucket = bucketOf(m)
	if bucket.Rules, err = rulesOf(m); err != nil || len(bucket.Rules.Public) == 0 {
		return bucket, err
	}
	paused, err := b.env.Catalog.AccessPaused(ctx)
	if paused { // Restored rules may lack a later withdrawal.
		bucket.Rules.Public = nil
	}
	return bucket, err
}

// Create implements gateway.Backend.
func (b backend) Create(ctx context.Context, key *gateway.Key, name string) error {
	v, err := b.env.Control.CreateVolume(api.WithCaller(ctx, principal(key).Caller()), &atollv1.CreateVolumeRequest{
		Name: name, Kind: string(catalog.KindFS), Owner: cmp.Or(key.BucketOwner, key.User), Properties: map[string]string{api.BucketProperty: api.BucketOn},
	})
	if errors.Is(err, atoll.ErrExist) && name == catalog.HomeOf(cmp.Or(key.BucketOwner, key.User)) {
		if e, _ := b.env.Catalog.Entry(ctx, name); e.Dir != nil { // After a failure the first error stands.
			return gateway.ErrNameOfDatabases
		}
	}
	if err != nil || key.BucketID == 0 {
		return err
	}
	id, err := atoll.ParseMediumID(v.Id)
	if err == nil {
		err = b.env.Catalog.RebindAccessKey(context.WithoutCancel(ctx), key.ID, id)
	}
	return cmp.Or(err, retry.Sleep(ctx, atoll.S3RevokeWait)) // Every server then knows the key's new bucket.
}

// Configure implements gateway.Backend.
func (b backend) Configure(ctx context.Context, bucket gateway.Bucket, change func(*gateway.Rules) error) (err error) {
	var rules *gateway.Rules
	var refusal error // No retry helps against it, even if it is a conflict.
	apply := func(r *gateway.Rules) error {
		refusal = change(r)
		return refusal
	}
	for range maxTries {
		if rules, err = b.tryConfigure(ctx, bucket, apply); refusal != nil || !errors.Is(err, atoll.ErrConflict) {
			break
		}
	}
	if err == nil {
		err = retry.Sleep(ctx, atoll.S3RevokeWait)
	}
	if err == nil && rules.HasLifecycle() {
		b.expiry.request(bucket.Name)
	}
	return err
}

func (b backend) tryConfigure(ctx context.Context, bucket gateway.Bucket, change func(*gateway.Rules) error) (*gateway.Rules, error) {
	m, err := b.env.Catalog.Medium(ctx, bucket.ID)
	if err == nil && (!isBucket(m) || bucketOf(m).Owner != bucket.Owner) {
		err = fmt.Errorf("bucket %q: %w", bucket.Name, atoll.ErrNotExist)
	}
	if err != nil {
		return nil, err
	}
	rules, err := rulesOf(m)
	if err != nil {
		return nil, err
	}
	if err := change(rules); err != nil {
		return nil, err
	}
	text, err := json.Marshal(rules)
	if err != nil {
		return nil, err
	}
	if len(text) > len(settings.BucketRules.Of(m)) {
		if len(text) > catalog.MaxBucketRules {
			return nil, fmt.Errorf("the bucket's lifecycle, policy, CORS and tags would take %d bytes together, and the limit is %d; use fewer or shorter rules: %w",
				len(text), catalog.MaxBucketRules, atoll.ErrTooLarge)
		}
		if err := b.env.Catalog.Admit(bucket.Owner); err != nil {
			return nil, err
		}
	}
	return rules, b.saveRules(ctx, m, strings.TrimPrefix(string(text), "{}"))
}

// note records what a request has done to a bucket.
func (f *Frontend) note(ctx context.Context, bucket, text string) {
	f.env.Events.Note(ctx, catalog.Event{Kind: "call", Text: text, Object: bucket, MediumKind: catalog.KindFS})
}

// count is note for what requests may do to many objects.
func (f *Frontend) count(ctx context.Context, bucket, text string) {
	f.env.Events.Count(ctx, catalog.Event{Kind: "call", Text: text, Object: bucket, MediumKind: catalog.KindFS})
}

// saveRules replaces a bucket's rules, and records what that changes.
func (b backend) saveRules(ctx context.Context, m catalog.Medium, text string) error {
	before, err := rulesOf(m)
	if err != nil {
		return err
	}
	settings.BucketRules.Set(&m, text)
	after, err := rulesOf(m)
	if err != nil {
		return err
	}
	// A client that disconnects must not leave a change without its event. The catalog has a deadline of its own.
	if _, err := b.env.Catalog.UpdateMedium(context.WithoutCancel(ctx), m); err != nil {
		return err
	}
	for _, change := range after.ChangesSince(before) {
		b.note(ctx, m.Name, change)
	}
	root := b.env.Control.As(auth.Principal{Name: catalog.Root, Admin: true})
	if _, err := root.LogRecord(ctx, &atollv1.LogRecordRequest{Name: m.Name}); err != nil {
		b.env.Log.Debug("record not repeated in the log", "medium", m.ID, "err", err)
	}
	return nil
}
