package s3_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// putRules gives a bucket one rule of each kind and a public object. It returns a function that looks
// for the same in another bucket.
func (b client) putRules() (wantIn func(client)) {
	b.want(200, "PUT", "www/page", "public")
	b.want(204, "PUT", "?policy", publicPolicy(b.bucket+"/www/*"))
	rules := map[string]string{
		"?cors":      `<CORSConfiguration><CORSRule><AllowedOrigin>https://*.test</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`,
		"?lifecycle": `<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>`,
		"?tagging":   `<Tagging><TagSet><Tag><Key>team</Key><Value>shop</Value></Tag></TagSet></Tagging>`,
	}
	for target, body := range rules {
		_, err := b.do("PUT", target, body)
		noError(b.t, err)
	}
	return func(other client) {
		b.t.Helper()
		other.as(client{}).wantContent("www/page", "public")
		wantEqual(b.t, "the origin", other.want(200, "GET", "?cors", "").field("AllowedOrigin"), "https://*.test")
		wantEqual(b.t, "the days", other.want(200, "GET", "?lifecycle", "").field("Days"), "9")
		wantEqual(b.t, "the tag", other.want(200, "GET", "?tagging", "").field("Value"), "shop")
	}
}

// startEmpty starts a cluster of one server, without users, that has a store as its remote.
func startEmpty(t *testing.T, store *atollv1.Remote, flags ...string) *cluster {
	s := servertest.New(t, append(flags, "--disk", clienttest.Dir(t), "--s3", "127.0.0.1:0", "--redis", "none")...)
	c := &cluster{primary: s, gateway: s, root: clienttest.API(t, s)}
	clienttest.Succeeds(t)(c.root.Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: store}))
	return c
}

func encryptedStore(t *testing.T) *atollv1.Remote {
	key, err := remote.GenerateKey()
	noError(t, err)
	store := &atollv1.Remote{Name: "vault", Address: t.TempDir(), KeyFile: filepath.Join(t.TempDir(), "key")}
	noError(t, os.WriteFile(store.KeyFile, []byte(key.Secret()+"\n"), 0o600))
	return store
}

// awaitLeader gives the leader the time to record all changes in its stores.
func awaitLeader() { time.Sleep(5 * time.Second) }

func (c *cluster) restore(t *testing.T, q *atollv1.RestoreFromRemoteRequest) (out *atollv1.RemoteTasks, notes string) {
	t.Helper()
	q.Remote = "vault"
	out, err := c.root.Remotes.RestoreFromRemote(t.Context(), q)
	noError(t, err)
	for _, task := range out.Tasks {
		awaitTask(t, c.root)(&atollv1.RemoteTasks{Tasks: []*atollv1.Task{task}}, nil)
	}
	return out, strings.Join(out.Notes, "\n")
}

func (c *cluster) copy(t *testing.T, name string) {
	t.Helper()
	awaitTask(t, c.root)(c.root.Remotes.CopyToRemote(t.Context(), &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{name}}))
}

// ownerOf returns "" if there is no such medium.
func (c *cluster) ownerOf(t *testing.T, name string) string {
	v, _ := c.root.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: name})
	return v.GetOwner()
}

func wantNote(t *testing.T, notes, text string) {
	t.Helper()
	if !strings.Contains(notes, text) {
		t.Errorf("no %q in the notes:\n%s", text, notes)
	}
}

func TestRestoredClusterServesItsClients(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRestoredClusterServesItsClients)
}

func testRestoredClusterServesItsClients(t *testing.T) {
	ctx, ok, store := t.Context(), clienttest.Succeeds(t), encryptedStore(t)
	keyFile := func(name string) string { return clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "key"), name) }
	old := startEmpty(t, store, "--key-file", keyFile("old"))
	plain := &atollv1.Remote{Name: "plain", Address: t.TempDir(), Unencrypted: true}
	ok(old.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: plain}))
	ok(old.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice"}))
	ok(old.root.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{User: "alice", Bytes: 1 << 30}))
	old.alice = old.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
	site, closed, purged := old.bucket(t, "site"), old.bucket(t, "closed"), old.bucket(t, "purged")
	reader := old.newKey(t, &atollv1.CreateAccessKeyRequest{Bucket: "site", Prefix: "www/", ReadOnly: true}).in("site")
	revoked := old.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"}).in("site")
	wantRules := site.putRules()
	closed.putRules()
	purged.putRules()
	clienttest.CreateVolume(t, old.primary, "given", "writethrough")
	for _, name := range []string{"site", "closed", "purged", "given"} {
		old.copy(t, name)
	}
	awaitTask(t, old.root)(old.root.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "plain", Media: []string{"given"}}))

	// These changes follow the last copies.
	closed.want(204, "DELETE", "?policy", "")
	ok(old.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "given", Owner: "alice"}))
	ok(old.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "purged", Now: true}))
	ok(old.root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: revoked.id}))
	settings := []string{"log-level=debug", "min-replicas=1", "repair-after=1h", "repair-rate=0B", "replica-timeout=9s"}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		ok(old.root.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: name, Value: value}))
	}
	awaitLeader()
	clienttest.Stop(t, old.primary)

	fresh := startEmpty(t, store, "--key-file", keyFile("fresh"))
	out, notes := fresh.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true})
	wantEqual(t, "omissions", out.Omitted+out.Cluster.Omitted, 0)
	wantEqual(t, "the settings", fmt.Sprint(out.Cluster.Settings), fmt.Sprint(settings))
	config, err := fresh.root.Cluster.GetConfig(ctx, &atollv1.GetConfigRequest{})
	noError(t, err)
	wantEqual(t, "a setting applies", slices.ContainsFunc(config.Settings, func(s *atollv1.Setting) bool { return s.Value == "9s" }), true)
	wantNote(t, notes, "not restored: other remotes (1)")
	site, reader = site.at(fresh.primary), reader.at(fresh.primary)
	site.want(403, "GET", "www/page", "")
	site.as(client{}).want(403, "GET", "www/page", "")
	wantNote(t, notes, "atoll cluster resume")
	ok(fresh.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	wantRules(site)
	clienttest.WantEvent(t, fresh.primary, "make bucket public, as its copy at remote vault says", "site", "root")
	clienttest.WantEvent(t, fresh.primary, "restore access key of user alice", site.id, "root")
	clienttest.WantEvent(t, fresh.primary, "restore user", "alice", "root")
	site.want(200, "PUT", "new", "written")
	reader.wantContent("www/page", "public")
	reader.want(403, "GET", "new", "")
	reader.want(403, "PUT", "www/page", "")
	revoked.at(fresh.primary).want(403, "GET", "new", "")
	site.in("closed").as(client{}).want(403, "GET", "www/page", "")
	wantEqual(t, "the owner after a change", fresh.ownerOf(t, "given"), "alice")
	wantEqual(t, "the owner of what --live leaves out", fresh.ownerOf(t, "purged"), "")

	// A repeated restore brings the deleted bucket, but neither its policy nor a key that was revoked since.
	ok(fresh.root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: reader.id}))
	_, notes = fresh.restore(t, &atollv1.RestoreFromRemoteRequest{All: true})
	wantNote(t, notes, "the bucket rules of purged")
	wantEqual(t, "the owner of a deleted medium whose user has a quota", fresh.ownerOf(t, "purged"), "root")
	site.in("purged").as(client{}).want(403, "GET", "www/page", "")
	reader.want(403, "GET", "www/page", "")
	fresh.restore(t, &atollv1.RestoreFromRemoteRequest{Copies: []string{"site"}, NewName: "second"})
	site.in("second").as(client{}).want(403, "GET", "www/page", "")

	// A cluster in use takes neither settings nor root's keys unasked.
	used := startEmpty(t, store)
	clienttest.CreateVolume(t, used.primary, "own", "writethrough")
	out, notes = used.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true})
	wantNote(t, notes, "repeat with --from")
	wantEqual(t, "keys, settings and omissions", fmt.Sprint(out.Cluster.AccessKeys, out.Cluster.Settings, out.Cluster.Omitted), "1 [] 1")
	reader.at(used.primary).want(403, "GET", "www/page", "")
	used.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true, Cluster: out.Cluster.Id})
	reader.at(used.primary).want(403, "GET", "www/page", "") // A medium of its own does not spare it the review.
	ok(used.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	reader.at(used.primary).wantContent("www/page", "public")

	plain.Name = "vault"
	out, notes = startEmpty(t, plain).restore(t, &atollv1.RestoreFromRemoteRequest{All: true})
	wantEqual(t, "keys from an unencrypted store", out.Cluster.AccessKeys, 0)
	wantNote(t, notes, "not restored: access keys (2)")
}

func TestMarkedVersionsComeBack(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMarkedVersionsComeBack)
}

func testMarkedVersionsComeBack(t *testing.T) {
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	store := &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}
	old := startEmpty(t, store)
	clienttest.CreateVolume(t, old.primary, "golden", "writethrough")
	write := func(value byte) {
		disk := clienttest.OpenVolume(t, old.primary, "golden")
		defer clienttest.Release(old.primary, disk)
		clienttest.Put(t, disk, 0, 4096, value)
	}
	for i, q := range []*atollv1.CreateVersionRequest{{Name: "first", Memo: "why"}, {}, {Protected: true}, {}, {Name: "gone"}} {
		write(byte(i + 1))
		q.Media = []string{"golden"}
		ok(old.root.Versions.CreateVersion(ctx, q))
	}
	ok(old.root.Versions.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: "golden@4"}))
	awaitCopies := func(want string) {
		t.Helper()
		clienttest.Eventually(t, "the store has the versions "+want, func() bool {
			list, err := old.root.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
			noError(t, err)
			var numbers []uint64
			for _, c := range list.Copies {
				numbers = append(numbers, c.Version)
			}
			return fmt.Sprint(numbers) == want
		})
	}
	write(6)
	ok(old.root.Remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "every=1m:1"}))
	awaitCopies("[1 3 4 5 6]")

	// The next period displaces neither these copies nor the rule's own, which has got a name.
	ok(old.root.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "golden@6", NewName: new("later")}))
	ok(old.root.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "golden@1", NewName: new("renamed")}))
	ok(old.root.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "golden@gone"}))
	write(7)
	awaitCopies("[1 3 4 6 7]")
	clienttest.Stop(t, old.primary)

	fresh := startEmpty(t, store)
	out, notes := fresh.restore(t, &atollv1.RestoreFromRemoteRequest{All: true})
	wantEqual(t, "omissions: "+notes, out.Omitted, 0)
	list, err := fresh.root.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "golden"})
	noError(t, err)
	var got []string
	for _, v := range list.Versions {
		disk := clienttest.OpenVolume(t, fresh.primary, fmt.Sprint("golden@", v.Number))
		got = append(got, fmt.Sprint(clienttest.ByteAt(t, disk, 0), ":", v.Name, ":", v.Protected, v.Release))
		clienttest.Release(fresh.primary, disk)
	}
	wantEqual(t, "the versions", strings.Join(got, ", "), "1:renamed:false false, 3::true false, 4::false true, 6:later:false false, 7::false false")
	wantEqual(t, "the memo", list.Versions[0].Memo, "why")
}
