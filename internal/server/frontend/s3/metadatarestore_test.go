package s3_test

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// restorable returns a function that starts one server, always on the same disk, with new metadata or those of a backup.
func restorable(t *testing.T) func(*catalog.Backup) *cluster {
	ctx, dir := t.Context(), clienttest.Dir(t)
	cfg := servertest.Config(t, dir, "--etcd", "unix://"+dir+"/unused.sock", "--disk", clienttest.Dir(t), "--s3", "127.0.0.1:0", "--redis", "none")
	return func(backup *catalog.Backup) *cluster {
		store := kv.NewMemory(kv.MemoryOptions{})
		t.Cleanup(func() { _ = store.Close() })
		if backup != nil {
			noError(t, catalog.Load(ctx, store.Client("operator"), backup))
		}
		s := servertest.Start(t, cfg, server.Options{Machine: server.Machine{Store: store.Client("server")}})
		clienttest.Eventually(t, "reconciled", func() bool { return s.Env().Catalog.State().Restored == nil })
		return &cluster{primary: s, gateway: s, root: clienttest.API(t, s)}
	}
}

func (c *cluster) resumeAccess(t *testing.T) {
	clienttest.Succeeds(t)(c.root.Cluster.ResumeDeletion(t.Context(), &atollv1.ResumeDeletionRequest{AccessOnly: true}))
}

// A bucket keeps the rules that it got after the backup, and they delete nothing until the operator resumes that.
// The operator is also shown a grant that has returned, and nobody gets in before that.
func TestLifecycleAfterMetadataRestore(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	const expired = `<L><Rule><Status>Enabled</Status><Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration><Filter/></Rule></L>`
	ctx, start := t.Context(), restorable(t)
	c := start(nil)
	c.alice = c.newKey(t, &atollv1.CreateAccessKeyRequest{User: catalog.Root})
	b := c.bucket(t, "site")
	b.want(200, "PUT", "k", "kept")
	b.want(204, "PUT", "?policy", publicPolicy("site/*"))
	clienttest.Succeeds(t)(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob"}))
	clienttest.Succeeds(t)(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "site", User: "bob", Access: "read"}))
	clienttest.Succeeds(t)(c.root.Users.CertifyUser(ctx, &atollv1.CertifyUserRequest{Name: "bob"}))
	clienttest.Succeeds(t)(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "old", Kind: "fs"}))
	clienttest.Succeeds(t)(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "old", User: "bob", Access: "read"}))
	clienttest.Succeeds(t)(c.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "old"}))
	backup, err := c.primary.Env().Catalog.Backup(ctx)
	noError(t, err)
	b.want(200, "PUT", "?lifecycle", lifecycleOf(1, 4))
	clienttest.Succeeds(t)(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "site", User: "bob", Access: "none"}))
	clienttest.Stop(t, c.primary)

	c = start(backup)
	b = b.at(c.primary)
	wantNote(t, b.want(403, "GET", "k", "").field("Message"), "atoll cluster resume")
	b.as(client{}).want(403, "GET", "k", "")
	review, err := c.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
	noError(t, err)
	c.resumeAccess(t)
	b.as(client{}).wantContent("k", "kept")
	wantEqual(t, "the rule's prefix", b.want(200, "GET", "?lifecycle", "").field("Prefix"), "logs/0/")
	b.want(200, "PUT", "?lifecycle", expired) // New rules are applied immediately.
	time.Sleep(time.Second)
	b.wantContent("k", "kept")
	preview, err := c.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
	if err != nil || len(preview.Due) != 1 || preview.Due[0].Name != "site" {
		t.Errorf("the dry run lists %v, %v", preview, err)
	}
	wantEqual(t, "the access to review", strings.Join(review.Access, "; "),
		`user "bob" exists, without a password; user "bob" may read "old" if it returns from the trash; user "bob" may read "site"; `+
			`user "root" has the access key `+b.id+`; user "bob" has a valid certificate; bucket "site" is public`)
	clienttest.Succeeds(t)(c.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	b.want(200, "PUT", "?lifecycle", expired)
	clienttest.Eventually(t, "the object expires", func() bool { return b.list("") == "" })
}

// The metadata are older than a bucket's Object Lock, and its log has failed to repeat that. No S3 request comes first.
func TestObjectLockAfterMetadataRestore(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, start := t.Context(), restorable(t)
	c := start(nil)
	c.alice = c.newKey(t, &atollv1.CreateAccessKeyRequest{User: catalog.Root})
	b := c.bucket(t, "backups")
	c.bucket(t, "unlocked").want(200, "PUT", "?versioning", "<V><Status>Enabled</Status></V>")
	clienttest.CreateVersion(t, c.root, "empty", "backups")
	backup, err := c.primary.Env().Catalog.Backup(ctx)
	noError(t, err)
	b.want(200, "PUT", "?versioning", "<V><Status>Enabled</Status></V>")
	b.want(200, "PUT", "?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled></C>")
	b.want(200, "PUT", "?lifecycle", lifecycleOf(1, 4))
	locked := b.putLocked("k", "COMPLIANCE")
	clienttest.Stop(t, c.primary)

	c = start(backup)
	c.resumeAccess(t)
	afterLoss := func() func(any, error) {
		id := c.record(t, "backups").ID
		clienttest.Eventually(t, "the bucket closes", func() bool { return clienttest.CloseUnused(t, c.primary, id) })
		rec := c.record(t, "backups")
		clienttest.Succeeds(t)(c.primary.Env().Catalog.UpdateMedium(ctx, rec.WithoutObjectLock()))
		return wantLocked(t)
	}
	afterLoss()(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "backups", Now: true}))
	afterLoss()(c.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "backups"}))
	afterLoss()(c.root.Names.Rename(ctx, &atollv1.RenameRequest{From: "unlocked", To: "backups", Replace: true}))
	afterLoss()(c.root.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "backups@empty"}))
	b = b.at(c.primary)
	b.wantContent(locked, "k")
	wantEqual(t, "the rule's prefix", b.want(200, "GET", "?lifecycle", "").field("Prefix"), "logs/0/")
	clienttest.Succeeds(t)(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "unlocked", Now: true}))
}
