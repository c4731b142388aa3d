package s3_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const bypass = "X-Amz-Bypass-Governance-Retention"

// lockedBucket is bucket with Object Lock.
func (c *cluster) lockedBucket(t *testing.T, name string) client {
	b := c.alice
	b.t, b.bucket = t, name
	b.want(200, "PUT", "", "", "X-Amz-Bucket-Object-Lock-Enabled", "true")
	wantEqual(t, "the level of an unused bucket's copies", ingest.LayoutOf(c.record(t, name)).Level, catalog.LevelObjectVersions)
	b.at(c.primary).want(200, "GET", "?object-lock", "")
	return b
}

// putLocked stores a version that is retained for a day, and returns its address. Its content is its key.
func (b client) putLocked(key, mode string) string {
	b.t.Helper()
	until := time.Now().Add(24 * time.Hour).UTC().Format(time.RFC3339)
	r := b.want(200, "PUT", key, key, "X-Amz-Object-Lock-Mode", mode, "X-Amz-Object-Lock-Retain-Until-Date", until)
	return key + "?versionId=" + r.header.Get("X-Amz-Version-Id")
}

func wantLocked(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if !errors.Is(err, atoll.ErrDenied) || !strings.Contains(err.Error(), "Object Lock") {
			t.Errorf("got %v, want a refusal for Object Lock", err)
		}
	}
}

func (c *cluster) record(t *testing.T, name string) catalog.Medium {
	m, err := c.primary.Env().Catalog.MediumByName(t.Context(), name)
	noError(t, err)
	return m
}

func TestObjectLockOutlastsCredentials(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx, ok, refused := startCluster(t), t.Context(), clienttest.Succeeds(t), wantLocked(t)
		b, cat := c.lockedBucket(t, "backups"), c.primary.Env().Catalog
		clienttest.CreateVersion(t, c.root, "empty", "backups")
		strict, governed := b.putLocked("d/strict", "COMPLIANCE"), b.putLocked("governed", "GOVERNANCE")

		backup := c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "backups"}).in("backups")
		backup.want(200, "PUT", governed+"&legal-hold", "<H><Status>ON</Status></H>")
		backup.want(403, "PUT", governed+"&legal-hold", "<H><Status>OFF</Status></H>")
		b.want(403, "DELETE", governed, "", bypass, "true")
		b.want(200, "PUT", governed+"&legal-hold", "<H><Status>OFF</Status></H>")
		backup.want(403, "DELETE", governed, "", bypass, "true")
		backup.want(403, "PUT", governed+"&retention", "<R/>", bypass, "true")
		backup.want(403, "PUT", "?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled></C>")
		b.want(204, "DELETE", governed, "", bypass, "true")
		b.want(403, "DELETE", strict, "", bypass, "true")
		marker := "d/strict?versionId=" + backup.want(204, "DELETE", "d/strict", "").header.Get("X-Amz-Version-Id")
		b.want("BucketNotEmpty", "DELETE", "", "")
		b.want(204, "DELETE", "?tagging", "") // Other rules must leave the flag.

		refused(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "backups", Now: true}))
		refused(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "backups"}))
		refused(c.root.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "backups@empty"}))
		rec := c.record(t, "backups")
		layout := ingest.LayoutOf(rec)
		wantEqual(t, "the level of copies", layout.Level, catalog.LevelObjectVersions)
		b.at(c.primary).wantContent(strict, "d/strict")
		media := c.primary.Env().Media.(*mediaset.Set)
		refused(ingest.WritePages(ctx, media, rec, layout, ingest.WriteOptions{}))
		open, err := media.Acquire(ctx, rec)
		noError(t, err)
		refused(nil, open.Restore(ctx, 1))
		refused(nil, ingest.MakeMirrored(ctx, open, "mirror"))
		open.Release()
		rec = c.record(t, "backups")
		rec.State = catalog.MediumDetached
		refused(cat.UpdateMedium(ctx, rec))
		b.wantContent(strict, "d/strict")

		clienttest.CreateVersion(t, c.root, "full", "backups")
		ok(c.root.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "backups@full", Name: "clone"}))
		b.in("backups--at--full").wantContent(strict, "d/strict")
		b.in("clone").want(403, "DELETE", strict, "")
		wantEqual(t, "the level of the clone's copies", ingest.LayoutOf(c.record(t, "clone")).Level, catalog.LevelObjectVersions)
		ok(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "clone", Now: true}))

		clienttest.Eventually(t, "each override has one event", func() bool {
			events, _, err := cat.Events(ctx, "")
			noError(t, err)
			count := func(text string) int { return strings.Count(fmt.Sprint(events), text) }
			return count("enable Object Lock of bucket") == 1 && count("lift a legal hold") == 1 && count("bypass governance") == 1
		})
		b.want(204, "DELETE", marker, "")
		b.wantContent("d/strict", "d/strict")
		emptied := c.lockedBucket(t, "emptied")
		emptied.want(204, "DELETE", emptied.putLocked("k", "GOVERNANCE"), "", bypass, "true")
		emptied.want(204, "DELETE", "", "")
		emptied.want("NoSuchBucket", "GET", "", "")
	})
}

func TestOperatorRemovesLostBucketWithObjectLock(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx := startCluster(t), t.Context()
		c.lockedBucket(t, "backups").putLocked("k", "COMPLIANCE")
		remove := &atollv1.DeleteVolumeRequest{Name: "backups", Now: true}
		wantLocked(t)(c.root.Volumes.DeleteVolume(ctx, remove))
		lost := catalog.DefectKey{Medium: c.record(t, "backups").ID, Code: catalog.DefectLost}
		clienttest.Eventually(t, "the bucket is removed", func() bool { // The search for lost data clears a defect without a real loss.
			noError(t, c.primary.Env().Catalog.SetDefect(ctx, lost, catalog.Defect{Name: "backups"}))
			_, err := c.root.Volumes.DeleteVolume(ctx, remove)
			return err == nil
		})
	})
}

func TestRestoredCopyKeepsObjectLock(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		store := encryptedStore(t)
		old := startEmpty(t, store)
		clienttest.Succeeds(t)(old.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice"}))
		old.alice = old.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
		b := old.lockedBucket(t, "backups")
		locked := b.putLocked("k", "COMPLIANCE")
		b.want(204, "DELETE", "k", "")
		old.copy(t, "backups")
		awaitLeader()
		clienttest.Stop(t, old.primary)

		fresh := startEmpty(t, store)
		fresh.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true})
		fresh.resumeAccess(t)
		wantLocked(t)(fresh.root.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "backups"}))
		wantEqual(t, "the level of copies", ingest.LayoutOf(fresh.record(t, "backups")).Level, catalog.LevelObjectVersions)
		b.at(fresh.primary).wantContent(locked, "k")
		b.at(fresh.primary).want(403, "DELETE", locked, "")
	})
}
