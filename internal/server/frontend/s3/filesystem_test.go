package s3_test

import (
	"crypto/md5"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// East has enough disks for erasure coding, and west encrypts.
func TestBucketsAreFileSystems(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east := startWithDisks(t, 3)
	west := startCluster(t, "--key-file", clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "key"), "one"))
	vaultDir := t.TempDir() // Both clusters write to it until they stop.
	t.Run("restored copy", func(t *testing.T) { east.restoreIn(t, west, vaultDir) })
	t.Run("mirror", func(t *testing.T) { east.mirrorIn(t, west) })
	t.Run("promoted mirror", func(t *testing.T) { east.promoteIn(t, west) })
	t.Run("erasure coding", east.erasureCoded)
	t.Run("encryption", west.encrypted)
	t.Run("mount at the primary", func(t *testing.T) { east.mounted(t, "near", east.primary) })
	t.Run("mount at another server", func(t *testing.T) { east.mounted(t, "far", east.gateway) })
	t.Run("too large", east.tooLarge)
}

// awaitTask returns a function that takes a call's results and waits until its task is done.
func awaitTask(t *testing.T, root *api.Client) func(*atollv1.RemoteTasks, error) {
	return func(tasks *atollv1.RemoteTasks, err error) {
		t.Helper()
		noError(t, err)
		clienttest.Eventually(t, "the task ends", func() bool {
			task, err := root.Tasks.GetTask(t.Context(), &atollv1.GetTaskRequest{Id: tasks.Tasks[0].Id})
			if noError(t, err); task.State == "failed" {
				t.Fatal(task.Error)
			}
			return task.State == "done"
		})
	}
}

// putSamples stores a plain and a multipart object. It returns a function that looks for the same in another bucket.
func (b client) putSamples() (wantIn func(client)) {
	header := []string{"Content-Type", "text/x-sample", "X-Amz-Meta-Colour", "blue", "X-Amz-Tagging", "k=v"}
	contents := map[string]string{"dir/plain": strings.Repeat("plain", 20_000), "multipart": "part"}
	partSum := md5.Sum([]byte("part"))
	etags := map[string]string{"dir/plain": etagOf(contents["dir/plain"]), "multipart": fmt.Sprintf(`"%x-1"`, md5.Sum(partSum[:]))}
	b.want(200, "PUT", "dir/plain", contents["dir/plain"], header...)
	id := b.createUpload("multipart", header...)
	b.want(200, "POST", "multipart?uploadId="+id, completion(b.uploadPart("multipart", id, 1, "part")))
	modified := map[string]string{}
	for key := range contents {
		modified[key] = b.want(200, "HEAD", key, "").header.Get("Last-Modified")
	}
	return func(other client) {
		b.t.Helper()
		other.wantList("", "dir/plain|multipart")
		for key, content := range contents {
			h := other.wantContent(key, content).header
			for name, want := range map[string]string{"Etag": etags[key], "Last-Modified": modified[key], "Content-Type": "text/x-sample", "X-Amz-Meta-Colour": "blue"} {
				wantEqual(b.t, name+" of "+key, h.Get(name), want)
			}
			wantEqual(b.t, "the tag of "+key, other.want(200, "GET", key+"?tagging", "").field("Value"), "v")
		}
	}
}

func (c *cluster) restoreIn(t *testing.T, other *cluster, vaultDir string) {
	b, ok := c.bucket(t, "copied"), clienttest.Succeeds(t)
	wantSamples := b.putSamples()
	vault := &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: vaultDir, Unencrypted: true}}
	ok(c.root.Remotes.AddRemote(t.Context(), vault))
	awaitTask(t, c.root)(c.root.Remotes.CopyToRemote(t.Context(), &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{b.bucket}}))
	ok(other.root.Remotes.AddRemote(t.Context(), vault))
	awaitTask(t, other.root)(other.root.Remotes.RestoreFromRemote(t.Context(), &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: []string{b.bucket}}))
	restored := other.newKey(t, &atollv1.CreateAccessKeyRequest{}).in(b.bucket)
	wantSamples(restored)
	restored.want(200, "PUT", "new", "written")
	restored.wantContent("new", "written")
}

func (c *cluster) mirrorIn(t *testing.T, other *cluster) {
	b, ctx, ok := c.bucket(t, "mirrored"), t.Context(), clienttest.Succeeds(t)
	wantSamples := b.putSamples()
	ok(other.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{
		Name: "source", Address: "atoll://" + c.primary.APIAddr(), CredentialsFile: filepath.Join(filepath.Dir(c.primary.Socket()), "credential"),
	}}))
	ok(other.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: "shop", Remote: "source", Media: []string{b.bucket}}))
	ok(other.root.Mirrors.SyncMirror(ctx, &atollv1.SyncMirrorRequest{Name: "shop"}))
	follower := other.newKey(t, &atollv1.CreateAccessKeyRequest{}).in(b.bucket)
	for _, at := range []client{follower, follower.at(other.primary)} {
		at.want(403, "PUT", "new", "refused")
		at.want(403, "DELETE", "multipart", "")
		wantSamples(at)
	}

	b.want(200, "PUT", "last", "at the source")
	ok(c.root.Mirrors.DemoteMirror(ctx, &atollv1.DemoteMirrorRequest{Name: "shop"}))
	b.want(403, "PUT", "last", "refused")
	ok(other.root.Mirrors.PromoteMirror(ctx, &atollv1.PromoteMirrorRequest{Name: "shop"}))
	follower.wantContent("last", "at the source")
	follower.want(200, "PUT", "new", "written")
	follower.at(other.primary).wantContent("new", "written")
}

// promoteIn follows mirrorIn, whose remote it uses. Only the source has the user carol.
func (c *cluster) promoteIn(t *testing.T, other *cluster) {
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	sync := func(name string) { ok(other.root.Mirrors.SyncMirror(ctx, &atollv1.SyncMirrorRequest{Name: name})) }
	ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "carol", Password: "c"}))
	b := c.bucket(t, "site")
	c.bucket(t, "ended")
	for _, name := range []string{"site", "ended"} {
		ok(other.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: name, Remote: "source", Media: []string{name}}))
	}
	ok(c.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "site", Owner: "carol"}))
	key := func(r *atollv1.CreateAccessKeyRequest) client { return c.newKey(t, r).in(b.bucket) }
	carol, revoked := key(&atollv1.CreateAccessKeyRequest{User: "carol"}), key(&atollv1.CreateAccessKeyRequest{User: "carol"})
	reader, admin := key(&atollv1.CreateAccessKeyRequest{Bucket: "site", ReadOnly: true}), key(&atollv1.CreateAccessKeyRequest{})
	ofEnded := key(&atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "ended"})
	clienttest.Eventually(t, "carol owns the bucket", func() bool { r, _ := carol.do("GET", "?policy", ""); return r.status == 404 })
	wantRules := carol.putRules()
	sync("site")
	sync("ended")
	carol.at(other.gateway).want("InvalidAccessKeyId", "GET", "www/page", "")
	wantEqual(t, "the follower's owner", other.ownerOf(t, "site"), "carol")
	keys, err := other.primary.Env().Catalog.AccessKeys(ctx)
	noError(t, err)
	wantEqual(t, "a key is on standby", slices.ContainsFunc(keys, func(k catalog.AccessKey) bool { return k.ID == ofEnded.id }), true)
	ok(other.root.Mirrors.RemoveMirror(ctx, &atollv1.RemoveMirrorRequest{Name: "ended"}))
	keys, err = other.primary.Env().Catalog.AccessKeys(ctx)
	noError(t, err)
	wantEqual(t, "it outlasts its mirror", slices.ContainsFunc(keys, func(k catalog.AccessKey) bool { return k.ID == ofEnded.id }), false)

	ok(c.root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: revoked.id}))
	sync("site")
	ok(other.root.Mirrors.PromoteMirror(ctx, &atollv1.PromoteMirrorRequest{Name: "site", Force: true}))
	carol, reader = carol.at(other.primary), reader.at(other.primary)
	wantRules(carol)
	clienttest.WantEvent(t, other.primary, "make bucket public, as mirror site says", "site", "")
	clienttest.WantEvent(t, other.primary, "activate access key of user carol from mirror site", carol.id, "")
	carol.want(200, "PUT", "new", "written")
	reader.wantContent("new", "written")
	reader.want(403, "PUT", "new", "refused")
	for _, refused := range []client{revoked, admin} {
		refused.at(other.primary).want("InvalidAccessKeyId", "GET", "new", "")
	}
}

// largeSize is enough for a server to try reading from its own disks.
const largeSize = 5 << 20

// putLarge stores an object at the server with the disks. It returns a function that reads all and a range of it there.
func (c *cluster) putLarge(t *testing.T, bucket string) (read func()) {
	b, content := c.alice.at(c.primary).in(bucket), randomText(largeSize)
	b.t = t
	b.want(200, "PUT", "k", content)
	return func() {
		t.Helper()
		wantEqual(t, "the ETag", b.wantContent("k", content).header.Get("Etag"), etagOf(content))
		wantEqual(t, "a range being right", b.want(206, "GET", "k", "", "Range", "bytes=4097-").body == content[4097:], true)
		wantEqual(t, "the server with the disks being the primary", clienttest.IsOpen(c.primary, bucket), false)
	}
}

func (c *cluster) createBucket(t *testing.T, name, redundancy string) {
	clienttest.Succeeds(t)(c.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{
		Name: name, Kind: "fs", Owner: "alice", Redundancy: redundancy, Properties: map[string]string{api.BucketProperty: api.BucketOn},
	}))
}

func (c *cluster) encrypted(t *testing.T) {
	const name = "encrypted"
	c.createBucket(t, name, "")
	_, release := clienttest.Hold(t, c.gateway, name)
	defer release()
	read := c.putLarge(t, name)
	rec, err := c.primary.Env().Catalog.MediumByName(t.Context(), name)
	noError(t, err)
	wantEqual(t, "the bucket being encrypted", rec.Encrypted(), true)
	read()
}

func (c *cluster) erasureCoded(t *testing.T) {
	const name = "coded"
	c.createBucket(t, name, "ec=2+1")
	h, release := clienttest.Hold(t, c.gateway, name)
	defer release()
	read, ctx := c.putLarge(t, name), t.Context()
	read()

	// Only sealed segments are encoded.
	noError(t, errors.Join(h.Volume().Flush(ctx), h.Medium().Roll(ctx, catalog.Hot), h.Volume().Checkpoint(ctx), h.Medium().Roll(ctx, catalog.Bulk)))
	nodes, id := c.primary.Nodes(), clienttest.MediumID(t, c.primary, name)
	clienttest.Eventually(t, "the object is encoded", func() bool {
		h.Volume().Reclaim()
		list, err := nodes.List(ctx, id)
		noError(t, err)
		var shards int64
		for _, piece := range list {
			if _, coded, err := nodes.ShapeOf(ctx, piece.Seg); err == nil && coded {
				shards += piece.Length.Bytes()
			}
		}
		return shards >= largeSize*3/2 && !h.Recoding()
	})
	read()
}

// The contents have the same length, so that only an invalidation can tell the kernel of a change.
func (c *cluster) mounted(t *testing.T, bucket string, at *server.Server) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	b := c.bucket(t, bucket)
	_, release := clienttest.Hold(t, c.primary, bucket)
	defer release()
	b.want(200, "PUT", "dir/k", "put 0")
	dir := clienttest.Mount(t, at, bucket, "", clienttest.MountPoint(t))
	defer func() {
		clienttest.Succeeds(t)(at.Control().Mounts.Unmount(t.Context(), &atollv1.UnmountRequest{Dir: dir, Force: true}))
	}()
	shell := func(script, want string) {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), "sh", "-c", `cd "$0" && `+script, dir).CombinedOutput()
		if err != nil || string(out) != want {
			t.Fatalf("%s: %q, %v, want %q", script, out, err, want)
		}
	}
	if at != c.primary {
		time.Sleep(3 * time.Second) // This mount gets read leases only on what has not changed for that long.
	}
	shell("cat dir/k", "put 0")
	for i := 1; i <= 3; i++ {
		put, written := fmt.Sprint("put ", i), fmt.Sprint("own ", i)
		b.want(200, "PUT", "dir/k", put)
		shell("cat dir/k", put)
		shell("printf '"+written+"' >dir/k && cat dir/k", written)
		b.wantContent("dir/k", written)
	}
	shell("printf made >made && ls", "dir\nmade\n")
	b.wantContent("made", "made")
	b.want(204, "DELETE", "dir/k", "")
	shell("test ! -e dir/k && test ! -e new", "")
	b.want(200, "PUT", "new", "new")
	shell("cat new && ls", "newmade\nnew\n")
}
