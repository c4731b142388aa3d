package mirror_test

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Ann and Bob use single sign-on in the source, and so does the administrator Olga. The follower has a local user "bob".
func TestPromotionKeepsKeysUnderTheProvider(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	source, follower, ctx := newSite(t), newSite(t), t.Context()
	follower.addRemote(source, source.APIAddr())
	cat, keys := follower.Env().Catalog, map[string]string{}
	follower.ok(cat.CreateUser(ctx, catalog.User{Name: "bob"}))
	for _, name := range []string{"ann", "bob", "olga"} {
		account := &catalog.SignOn{Issuer: "https://id.test", Subject: "subject of " + name}
		source.ok(source.Env().Catalog.CreateUser(ctx, catalog.User{Name: name, Admin: name == "olga", SignOn: account}))
		q := &atollv1.CreateAccessKeyRequest{User: name}
		if name == "olga" {
			q.Bucket = "of-ann"
		} else {
			source.ok(source.api.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{
				Name: "of-" + name, Kind: "fs", Owner: name, Properties: map[string]string{api.BucketProperty: api.BucketOn},
			}))
		}
		key, err := source.api.S3.CreateAccessKey(ctx, q)
		clienttest.NoError(t, err)
		keys[name] = key.Key.Id
	}
	follower.follow("of-ann", "of-bob")
	follower.sync()
	follower.promote(true)

	ann, err := cat.User(ctx, "ann")
	if err != nil || !ann.Suspended() || ann.Account() != catalog.AccountOf("https://id.test", "subject of ann") {
		t.Errorf("ann must be suspended until she signs in: %+v, %v", ann, err)
	}
	if key, err := cat.AccessKey(ctx, keys["ann"]); err != nil || !key.BelongsTo(ann) {
		t.Errorf("ann's key is not hers: %v", err)
	}
	for _, name := range []string{"bob", "olga"} {
		if key, err := cat.AccessKey(ctx, keys[name]); !errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("the key of %s works as one of %q: %v", name, key.User, err)
		}
	}
}
