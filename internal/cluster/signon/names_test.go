package signon_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMiMeiIDFollowsThePerson(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, provider: startMockProvider(t), server: servertest.New(t, "--redis", "none")} // MiMei's client needs real time.
	c.root = clienttest.API(t, c.server)
	c.settings = &atollv1.IdentityProvider{Issuer: c.provider.issuer, ClientId: clientID, ConsoleUrls: []string{"https://localhost"}, Users: []string{"staff"}}
	clienttest.NoError(t, c.set(clientSecret))
	c.provider.put("alice", "alice", "staff")
	idAndRemove := func(password string) string {
		reply, err := clienttest.DialMiMei(t, c.server).Login("alice", password, "byname")
		clienttest.NoError(t, err)
		succeeds(t)(c.root.Users.DeleteUser(t.Context(), &atollv1.DeleteUserRequest{Name: "alice"}))
		return reply.Uid
	}
	succeeds(t)(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice", Password: "word"}))
	c.provider.put("newcomer", "alice", "staff")
	local := idAndRemove("word")
	first, other, again := idAndRemove(c.signIn("alice").Password), idAndRemove(c.signIn("newcomer").Password), idAndRemove(c.signIn("alice").Password)
	if first == local || other == local || other == first || again != first {
		t.Errorf("the local user has the ID %s, one person %s and then %s, and another %s", local, first, again, other)
	}
}

// In the lost cluster, "app" was a local user, and alice was suspended.
func TestRestoreGivesNothingToANamesake(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx, ok := t.Context(), succeeds(t)
		key, err := remote.GenerateKey()
		clienttest.NoError(t, err)
		store := &atollv1.Remote{Name: "vault", Address: t.TempDir(), KeyFile: filepath.Join(t.TempDir(), "key")}
		clienttest.NoError(t, os.WriteFile(store.KeyFile, []byte(key.Secret()+"\n"), 0o600))
		old := servertest.New(t, "--redis", "none")
		lost, cat := clienttest.API(t, old), old.Env().Catalog
		ok(cat.CreateUser(ctx, catalog.User{Name: "app"}))
		alice, err := cat.CreateUser(ctx, catalog.User{Name: "alice", SignOn: &catalog.SignOn{Issuer: c.provider.issuer, Subject: "alice"}})
		clienttest.NoError(t, err)
		for _, name := range []string{"app", "alice"} {
			ok(lost.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "of-" + name, Owner: name}))
			ok(lost.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "of-" + name + "/disk", SizeBytes: 1 << 20, Owner: name}))
			ok(lost.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: name}))
			c.provider.put(name, name, "staff")
			c.signIn(name)
		}
		alice.SignOn.Suspended = "the provider is down"
		ok(cat.UpdateUser(ctx, alice))
		ok(lost.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		ok(lost.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{"of-app/disk", "of-alice/disk"}}))
		ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		time.Sleep(10 * time.Second) // The leader copies the media, and stores the description.

		out, err := c.root.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true})
		clienttest.NoError(t, err)
		wantText(t, strings.Join(out.Notes, "\n"), `root takes the place of its owner "app"`, `its user "app" is another person`)
		cat = c.server.Env().Catalog
		for path, want := range map[string]string{"of-app": catalog.Root, "of-alice": "alice"} {
			dir, err := cat.Entry(ctx, path)
			clienttest.NoError(t, err)
			rec, err := cat.MediumByName(ctx, path+"/disk")
			if err != nil || rec.Owner != want || dir.Dir.Owner != want {
				t.Errorf("%s belongs to %q and its medium to %q, want %q: %v", path, dir.Dir.Owner, rec.Owner, want, err)
			}
		}
		if keys, err := cat.AccessKeys(ctx); err != nil || len(keys) != 1 || keys[0].User != "alice" {
			t.Errorf("%d keys are restored, want only alice's: %v", len(keys), err)
		}
	})
}
