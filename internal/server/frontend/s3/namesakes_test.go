package s3_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// addAlice creates that user, with a key.
func (c *cluster) addAlice(t *testing.T) {
	clienttest.Succeeds(t)(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice"}))
	c.alice = c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
}

// Both clusters have an alice, and only the lost one has bob.
func TestRestoreIntoAClusterWithUsers(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		ctx, ok, store := t.Context(), clienttest.Succeeds(t), encryptedStore(t)
		old := startEmpty(t, store)
		old.addAlice(t)
		ok(old.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob", Password: "b"}))
		bob, root := old.newKey(t, &atollv1.CreateAccessKeyRequest{User: "bob"}).in("his"), old.newKey(t, &atollv1.CreateAccessKeyRequest{}).in("his")
		bob.want(200, "PUT", "", "")
		old.bucket(t, "hers")
		old.bucket(t, "named")
		old.bucket(t, "own")
		forBucket := old.newKey(t, &atollv1.CreateAccessKeyRequest{Bucket: "own"}).in("own")
		ok(old.root.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "dir", Owner: "alice"}))
		for _, name := range []string{"his", "hers", "named"} {
			old.copy(t, name)
		}
		awaitLeader()
		from := old.primary.Env().Catalog.State().Cluster.ID.String()
		clienttest.Stop(t, old.primary)

		used := startEmpty(t, store)
		used.addAlice(t)
		own, ownRoot := used.bucket(t, "own"), used.newKey(t, &atollv1.CreateAccessKeyRequest{}).in("own")
		used.restore(t, &atollv1.RestoreFromRemoteRequest{Copies: []string{"named"}})
		used.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true, Cluster: from})
		dir, err := used.primary.Env().Catalog.Entry(ctx, "dir")
		noError(t, err)
		wantEqual(t, "the owners", fmt.Sprint([]string{used.ownerOf(t, "named"), used.ownerOf(t, "hers"), dir.Dir.Owner, used.ownerOf(t, "his")}), "[root root root bob]")

		login := func() error { return clienttest.ErrorOf(used.primary.Env().Auth.Login(ctx, "bob", "b")) }
		clienttest.WantError(t, login(), auth.ErrPaused)
		for _, restored := range []client{bob, root} {
			restored.at(used.primary).want(403, "PUT", "k", "")
		}
		for _, spared := range []client{own, ownRoot} {
			spared.want(200, "PUT", "k", "")
		}
		ok(used.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{AccessOnly: true}))
		noError(t, login())
		for _, restored := range []client{bob, root} {
			restored.at(used.primary).want(200, "PUT", "k", "")
		}
		for _, others := range []client{old.alice.in("own"), forBucket} {
			others.at(used.primary).want("InvalidAccessKeyId", "GET", "k", "")
		}
	})
}

// knows makes another cluster the remote "other".
func (c *cluster) knows(t *testing.T, other *cluster) {
	clienttest.Succeeds(t)(c.root.Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{
		Name: "other", Address: "atoll://" + other.primary.APIAddr(), CredentialsFile: filepath.Join(filepath.Dir(other.primary.Socket()), "credential"),
	}}))
}

// Both clusters have an alice, and only east has bob. Mirrors need real time.
func TestKeysOfAPromotedMirror(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	east, west := startEmpty(t, encryptedStore(t)), startEmpty(t, encryptedStore(t))
	east.knows(t, west)
	west.knows(t, east)
	east.addAlice(t)
	west.addAlice(t)
	west.bucket(t, "local")
	ok(east.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob"}))
	key := func(user, bucket string) client {
		return east.newKey(t, &atollv1.CreateAccessKeyRequest{User: user}).in(bucket)
	}
	alice, root, bob, later := east.bucket(t, "hers"), key("root", "roots"), key("bob", "his"), east.bucket(t, "later")
	root.want(200, "PUT", "", "")
	bob.want(200, "PUT", "", "")
	endsInWest, endsInEast := key("alice", "hers"), key("alice", "hers")
	switchOver := func(name string, from, to *cluster) {
		ok(from.root.Mirrors.DemoteMirror(ctx, &atollv1.DemoteMirrorRequest{Name: name}))
		ok(to.root.Mirrors.PromoteMirror(ctx, &atollv1.PromoteMirrorRequest{Name: name}))
	}
	ok(west.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: "m", Remote: "other", Media: []string{"hers", "roots", "his"}}))
	ok(west.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: "later", Remote: "other", Media: []string{"later"}}))
	switchOver("m", east, west)
	for _, confined := range []client{alice.at(west.primary), root.at(west.primary)} {
		confined.want(200, "PUT", "k", "")
		confined.in("local").want(403, "PUT", "k", "")
		confined.in("created").want(403, "PUT", "", "")
	}
	bob.at(west.primary).in("created").want(200, "PUT", "", "")
	switchOver("later", east, west)
	later.at(west.primary).want(200, "PUT", "k", "")
	later.at(west.primary).in("local").want(403, "PUT", "k", "")

	unsent := key("alice", "hers")
	ok(west.root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: endsInWest.id}))
	ok(east.root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: endsInEast.id}))
	switchOver("m", west, east)
	for _, revoked := range []client{endsInWest, endsInEast} {
		revoked.want("InvalidAccessKeyId", "GET", "k", "")
	}
	unsent.want(200, "GET", "k", "")
	alice.in("another").want(200, "PUT", "", "")
}

func TestKeylessFollowerRefusesWhatIsEncryptedLater(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	cfg := servertest.Config(t, clienttest.Dir(t), "--disk", clienttest.Dir(t), "--redis", "none")
	start := func() *cluster {
		s := servertest.Start(t, cfg, server.Options{})
		return &cluster{primary: s, gateway: s, root: clienttest.API(t, s)}
	}
	east, west := start(), startEmpty(t, encryptedStore(t))
	west.knows(t, east)
	sync := func(name string) error {
		return clienttest.ErrorOf(west.root.Mirrors.SyncMirror(ctx, &atollv1.SyncMirrorRequest{Name: name}))
	}
	for name, unencrypted := range map[string]bool{"default": false, "allowed": true} {
		clienttest.CreateVolume(t, east.primary, name, "writethrough")
		ok(west.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: name, Remote: "other", Media: []string{name}, Unencrypted: unencrypted}))
		noError(t, sync(name))
	}
	clienttest.Stop(t, east.primary)
	cfg.Key.File = clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "key"), "one")
	east = start()
	for _, name := range []string{"default", "allowed"} {
		task, err := east.root.Keys.EncryptVolume(ctx, &atollv1.EncryptVolumeRequest{Name: name})
		awaitTask(t, east.root)(&atollv1.RemoteTasks{Tasks: []*atollv1.Task{task}}, err)
	}
	noError(t, sync("allowed"))
	err := sync("default")
	clienttest.WantError(t, err, atoll.ErrInvalid)
	wantNote(t, err.Error(), "has no key")
}
