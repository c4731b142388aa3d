package mirror_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMirrorGivesNothingToANamesake(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	source, follower, ctx := newSite(t), newSite(t), t.Context()
	follower.addRemote(source, source.APIAddr())
	person := func(subject string) *catalog.SignOn {
		return &catalog.SignOn{Issuer: "https://id.test", Subject: subject}
	}
	for name, there := range map[string]*catalog.SignOn{"local": nil, "other": person("somebody"), "same": person("same")} {
		source.ok(source.Env().Catalog.CreateUser(ctx, catalog.User{Name: name, SignOn: there}))
		follower.ok(follower.Env().Catalog.CreateUser(ctx, catalog.User{Name: name, SignOn: person(name)}))
		source.ok(source.api.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "of-" + name, SizeBytes: 1 << 20, Owner: name}))
		_, err := follower.api.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: name, Remote: "other", Media: []string{"of-" + name}})
		if name == "same" {
			clienttest.NoError(t, err)
		} else {
			clienttest.WantError(t, err, atoll.ErrDenied)
		}
	}
}
