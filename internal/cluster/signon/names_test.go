package signon_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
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

func encryptedStore(t *testing.T) *atollv1.Remote {
	key, err := remote.GenerateKey()
	clienttest.NoError(t, err)
	store := &atollv1.Remote{Name: "vault", Address: t.TempDir(), KeyFile: filepath.Join(t.TempDir(), "key")}
	clienttest.NoError(t, os.WriteFile(store.KeyFile, []byte(key.Secret()+"\n"), 0o600))
	return store
}

// In the lost cluster, "app" was a local user, and alice was suspended.
func TestRestoreGivesNothingToANamesake(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx, ok := t.Context(), succeeds(t)
		store := encryptedStore(t)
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
		keys, err := cat.AccessKeys(ctx)
		if err != nil || len(keys) != 1 || keys[0].User != "alice" {
			t.Fatalf("%d keys are restored, want only alice's: %v", len(keys), err)
		}

		clienttest.NoError(t, cat.RevokeAccessKeys(ctx, keys...))
		out, err = c.root.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true})
		clienttest.NoError(t, err)
		if out.Cluster.Omitted != 0 || out.Cluster.AccessKeys != 0 {
			t.Errorf("a repeated restore fails for %d entries, and brings back %d keys: %q", out.Cluster.Omitted, out.Cluster.AccessKeys, out.Notes)
		}
	})
}

// In the lost cluster, only "app" was a local user, and bob was suspended.
func TestRestoreGivesSignOnKeysToNoLocalUser(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx, ok, store := t.Context(), succeeds(t), encryptedStore(t)
		old := servertest.New(t, "--redis", "none")
		lost, cat := clienttest.API(t, old), old.Env().Catalog
		account := func(subject string) *catalog.SignOn {
			return &catalog.SignOn{Issuer: c.provider.issuer, Subject: subject}
		}
		for name, signOn := range map[string]*catalog.SignOn{"app": nil, "alice": account("alice"), "bob": account("bob"), "carol": account("carol")} {
			u, err := cat.CreateUser(ctx, catalog.User{Name: name, SignOn: signOn})
			clienttest.NoError(t, err)
			ok(lost.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: name}))
			if name == "bob" {
				u.SignOn.Suspended = "the person has left"
				ok(cat.UpdateUser(ctx, u))
			}
			if name == "alice" || name == "bob" {
				ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name, Password: "word"}))
			}
		}
		ok(lost.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 20}))
		ok(lost.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		ok(lost.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{"disk"}}))
		ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		time.Sleep(10 * time.Second) // The leader copies the medium, and stores the description.

		opened, err := offsite.Open(ctx, cat.State().Remotes["vault"])
		clienttest.NoError(t, err)
		defer opened.Close()
		data, err := opened.ClusterDescription(ctx, cat.State().Cluster.ID.String())
		clienttest.NoError(t, err)
		var older struct{ AccessKeys []struct{ User string } } // Release 0.4.0 restores these.
		if err := json.Unmarshal(data, &older); err != nil || len(older.AccessKeys) != 1 || older.AccessKeys[0].User != "app" {
			t.Errorf("release 0.4.0 reads the keys of %v, want only that of app: %v", older.AccessKeys, err)
		}

		ok(c.root.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true}))
		keys, err := c.server.Env().Catalog.AccessKeys(ctx)
		var users []string
		for _, k := range keys {
			users = append(users, k.User)
		}
		if slices.Sort(users); err != nil || !slices.Equal(users, []string{"app", "carol"}) || c.suspended("carol") == "" {
			t.Errorf("the keys of %v are restored, want those of app and of the suspended carol: %v", users, err)
		}
	})
}

// The names alice and app pass to new users after the copy: one of single sign-on, and a local one. bob stays.
func TestRestoreOfAnEarlierStateGivesNothingToANamesake(t *testing.T) {
	for _, how := range []string{"at a time", "by a former name"} {
		t.Run(how, func(t *testing.T) {
			runCluster(t, func(t *testing.T, c *cluster) {
				ctx, ok, cat := t.Context(), succeeds(t), c.server.Env().Catalog
				owners, names := map[string]string{"of-alice": catalog.Root, "of-app": catalog.Root, "of-bob": "bob"}, []string{"of-alice", "of-app", "of-bob"}
				c.provider.put("bob", "bob", "staff")
				c.signIn("bob")
				ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice", Password: "word"}))
				ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "app", Password: "word"}))
				for _, name := range names {
					ok(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Owner: strings.TrimPrefix(name, "of-")}))
				}
				ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: encryptedStore(t)}))
				ok(c.root.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "vault", Media: names}))
				time.Sleep(10 * time.Second) // The leader copies the media.
				q := &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true, At: timestamppb.Now()}
				time.Sleep(time.Second)
				for _, name := range names {
					if how == "by a former name" {
						q = &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: names}
						ok(c.root.Names.Rename(ctx, &atollv1.RenameRequest{From: name, To: name + "-moved"}))
						name += "-moved"
						time.Sleep(10 * time.Second) // The leader stores the new name.
					}
					ok(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
				}
				time.Sleep(10 * time.Second) // The leader purges the media.
				ok(c.root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "alice"}))
				ok(c.root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "app"}))
				c.signIn("alice")
				ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "app", Password: "word"}))

				ok(c.root.Remotes.RestoreFromRemote(ctx, q))
				for name, want := range owners {
					if rec, err := cat.MediumByName(ctx, name); err != nil || rec.Owner != want {
						t.Errorf("%s belongs to %q, want %q: %v", name, rec.Owner, want, err)
					}
				}
			})
		})
	}
}

// A medium that a person was given after its version was made is that person's in a new cluster too.
func TestRestoreKeepsAnOwnerWhoIsNewerThanTheVersion(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx, ok, store := t.Context(), succeeds(t), encryptedStore(t)
		old := servertest.New(t, "--redis", "none")
		lost := clienttest.API(t, old)
		ok(old.Env().Catalog.CreateUser(ctx, catalog.User{
			Name: "alice", Created: time.Now().Add(time.Hour), SignOn: &catalog.SignOn{Issuer: c.provider.issuer, Subject: "alice"},
		}))
		ok(lost.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 20, Owner: "alice"}))
		ok(lost.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		ok(lost.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{"disk"}}))
		ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
		time.Sleep(10 * time.Second) // The leader copies the medium, and stores the description.
		ok(c.root.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true}))
		if rec, err := c.server.Env().Catalog.MediumByName(ctx, "disk"); err != nil || rec.Owner != "alice" {
			t.Errorf("the medium belongs to %q, want alice: %v", rec.Owner, err)
		}
	})
}
