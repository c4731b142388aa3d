package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// s3Service serves S3Service.
type s3Service struct {
	cat     *catalog.Catalog
	calls   route.Forwarder
	keys    *crypt.Keyring
	buckets BucketGateway
}

func (svc *s3Service) CreateAccessKey(ctx context.Context, r *atollv1.CreateAccessKeyRequest) (*atollv1.CreateAccessKeyResponse, error) {
	if err := checkKeyLimits(r); err != nil {
		return nil, err
	}
	u, err := svc.cat.User(ctx, cmp.Or(r.User, api.CallerOf(ctx).Name, catalog.Root))
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, fmt.Sprintf("%q creates the user", "atoll user add "+r.User))
	}
	if err != nil {
		return nil, err
	}
	bucket, err := svc.bucketFor(ctx, u, r.Bucket, r.ReadOnly)
	if err != nil {
		return nil, err
	}
	k := catalog.AccessKey{User: u.Name, UserCreated: u.Created, ReadOnly: r.ReadOnly, Bucket: r.Bucket, BucketID: bucket.ID, BucketOwner: bucket.Owner, Prefix: r.Prefix}
	if r.Life != nil {
		k.Expires = svc.cat.Clock().Now().Add(r.Life.AsDuration()).UTC()
	}
	var secret string
	if importsKey(r) {
		k.ID = r.ImportId
		k, err = svc.cat.AddForeignKey(ctx, k, r.ImportSecret, svc.keys)
	} else {
		k, secret, err = svc.cat.CreateAccessKey(ctx, k, svc.keys)
	}
	if err != nil {
		return nil, err
	}
	return &atollv1.CreateAccessKeyResponse{Key: accessKeyMessage(k), Secret: secret, BucketMissing: k.Bucket != "" && k.BucketID == 0}, nil
}

// bucketFor returns the ID and the owner of the bucket that a new key of u is limited to, if any. A bucket
// that does not exist yet has no ID, and will have to be u's.
func (svc *s3Service) bucketFor(ctx context.Context, u catalog.User, bucket string, readOnly bool) (none catalog.Medium, _ error) {
	if u.Viewer {
		return none, auth.RefuseViewer(u.Name)
	}
	if bucket == "" {
		return none, nil
	}
	name, _, _ := strings.Cut(bucket, api.BucketVersionSeparator)
	m, err := svc.cat.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return catalog.Medium{Owner: u.Name}, api.CheckBucketName(name)
	}
	if err != nil {
		return none, err
	}
	who, object := auth.PrincipalOf(u), auth.MediumObject(m)
	if !who.Can(auth.Read, object) {
		err := fmt.Errorf("a key of user %q cannot reach %q, which belongs to another user: %w", u.Name, name, atoll.ErrDenied)
		return none, api.WithHint(err, "create the key for the bucket's owner, or give the user access with \"atoll grant\"")
	}
	if !readOnly && !who.Can(auth.Write, object) {
		return none, api.WithHint(fmt.Errorf("a key of user %q cannot write to %q: %w", u.Name, name, auth.ErrReadGrant), "add --read-only")
	}
	if m.Kind != catalog.KindFS {
		return none, fmt.Errorf("%q is a %s, and so cannot be a bucket: %w", name, naming.KindName(m.Kind), atoll.ErrInvalid)
	}
	return catalog.Medium{ID: m.ID, Owner: cmp.Or(m.Owner, catalog.Root)}, nil
}

// importsKey reports whether a request brings its own key. Only administrators may, since a user could take another's ID.
func importsKey(r *atollv1.CreateAccessKeyRequest) bool {
	return r.ImportId != "" || r.ImportSecret != ""
}

func checkKeyLimits(r *atollv1.CreateAccessKeyRequest) error {
	switch {
	case r.Life != nil && r.Life.AsDuration() <= 0:
		return fmt.Errorf("an access key that expires after %v: want a time above 0: %w", r.Life.AsDuration(), atoll.ErrInvalid)
	case r.Prefix != "" && r.Bucket == "":
		return api.WithHint(fmt.Errorf("an access key with a prefix needs a bucket: %w", atoll.ErrInvalid), "add --bucket")
	case len(r.Prefix) > catalog.MaxKeyPrefix || strings.HasPrefix(r.Prefix, "/"):
		return fmt.Errorf("prefix %.40q: want at most %d bytes, and no slash at the start: %w", r.Prefix, catalog.MaxKeyPrefix, atoll.ErrInvalid)
	case strings.Contains(r.Bucket, "/"):
		return api.WithHint(fmt.Errorf("bucket %q: a bucket's name has no slash: %w", r.Bucket, atoll.ErrInvalid), "--prefix takes the rest")
	case r.Bucket != "":
		return catalog.ValidateName(r.Bucket)
	}
	return nil
}

func accessKeyMessage(k catalog.AccessKey) *atollv1.AccessKey {
	m := &atollv1.AccessKey{Id: k.ID, User: k.User, ReadOnly: k.ReadOnly, Bucket: k.Bucket, Prefix: k.Prefix, Created: timestamppb.New(k.Created), BucketDeleted: k.BucketDeleted}
	if !k.Expires.IsZero() {
		m.Expires = timestamppb.New(k.Expires)
	}
	return m
}

func (svc *s3Service) ListAccessKeys(ctx context.Context, _ *atollv1.ListAccessKeysRequest) (*atollv1.ListAccessKeysResponse, error) {
	keys, err := svc.cat.AccessKeys(ctx)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListAccessKeysResponse{}
	for _, k := range keys {
		if k.Standby {
			continue
		}
		if len(k.OnlyBuckets) > 0 {
			if k.Bucket, k.BucketDeleted, err = svc.nameBuckets(ctx, k.OnlyBuckets); err != nil {
				return nil, err
			}
		}
		out.Keys = append(out.Keys, accessKeyMessage(k))
	}
	return out, nil
}

// nameBuckets joins the names of those media that are live, and reports whether none is.
func (svc *s3Service) nameBuckets(ctx context.Context, ids []atoll.MediumID) (_ string, deleted bool, _ error) {
	media, err := svc.cat.MediaOf(ctx, ids)
	var names []string
	for _, id := range ids {
		if media[id].State == catalog.MediumLive {
			names = append(names, media[id].Name)
		}
	}
	return cmp.Or(strings.Join(names, ","), "-"), len(names) == 0, err
}

func (svc *s3Service) RevokeAccessKey(ctx context.Context, r *atollv1.RevokeAccessKeyRequest) (*atollv1.AccessKey, error) {
	k, err := svc.cat.AccessKey(ctx, r.Id)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, `"atoll s3 key ls" lists those that exist`)
	}
	if err == nil {
		api.NoteKind(ctx, k.ID, "access key")
		err = svc.cat.RevokeAccessKeys(ctx, k)
	}
	if err != nil {
		return nil, err
	}
	outlastS3Caches(ctx)
	return accessKeyMessage(k), nil
}

// outlastS3Caches waits until no S3 gateway has a key, user or bucket from before a change. A caller who leaves
// meanwhile does not make that change fail.
func outlastS3Caches(ctx context.Context) { _ = retry.Sleep(ctx, atoll.S3RevokeWait) }

// revokeAccessKeysOf revokes the keys of a user who is about to be removed, and those for that user's buckets.
func (svc *userService) revokeAccessKeysOf(ctx context.Context, user string) error {
	keys, err := svc.cat.AccessKeys(ctx)
	keys = slices.DeleteFunc(keys, func(k catalog.AccessKey) bool { return k.User != user && k.BucketOwner != user })
	if err != nil || len(keys) == 0 {
		return err
	}
	if err := svc.cat.RevokeAccessKeys(ctx, keys...); err != nil {
		return err
	}
	return retry.Sleep(ctx, atoll.S3RevokeWait)
}

func (r rights) createAccessKey(_ context.Context, q *atollv1.CreateAccessKeyRequest) error {
	q.User = cmp.Or(q.User, r.user)
	if q.User != r.user || importsKey(q) {
		return onlyAdmins()
	}
	return nil
}

func (r rights) revokeAccessKey(ctx context.Context, q *atollv1.RevokeAccessKeyRequest) error {
	k, err := r.gate.cat.AccessKey(ctx, q.Id)
	if err != nil {
		return naming.UnlessMissing(err)
	}
	return r.mine("access key", k.ID, k.User)
}
