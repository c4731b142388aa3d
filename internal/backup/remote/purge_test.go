package remote

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestVersionedBuckets(t *testing.T) {
	tiertest.Standard(t)
	server := s3test.StartVersioning(t)
	t.Run("life cycle with Object Lock", func(t *testing.T) { lifeCycle(t, server.VersionedConfig(t, true)) })
	t.Run("purge", func(t *testing.T) { purgeDeleted(t, server, false) })
	t.Run("purge with Object Lock", func(t *testing.T) { purgeDeleted(t, server, true) })
}

func purgeDeleted(t *testing.T, server *s3test.Server, lock bool) {
	ctx, store := t.Context(), must(objstore.Open(server.VersionedConfig(t, lock)))(t)
	defer store.Close()
	bucket := store.(objstore.Bucket)
	if !bucket.Versioned(ctx) {
		t.Fatal("versioning is not detected")
	}
	r, v := create(t, store, testKey(t)), firstVersion(80)
	r.packPages, r.batchPacks = 16, 2
	copyOf(t, r, v)
	v = v.next(func(v *version) { v.write(0, 64) })
	id := copyOf(t, r, v).ID
	check(t, forgetOlder(ctx, r, 1))
	deleted := must(r.Prune(ctx, PruneOptions{}))(t).Freed
	const foreign = indexPrefix + "of-another-program"
	check(t, store.Put(ctx, foreign, []byte("x")))
	check(t, store.Delete(ctx, foreign))

	kept := must(NoncurrentBytes(ctx, bucket))(t)
	if deleted == 0 || kept < deleted {
		t.Fatalf("the bucket keeps %d of %d deleted bytes", kept, deleted)
	}
	if got := must(r.Purge(ctx, bucket, time.Hour))(t); got != (PurgeResult{}) {
		t.Errorf("purged too early: %+v", got)
	}
	want := PurgeResult{Freed: kept}
	if lock {
		want = PurgeResult{Locked: kept}
	}
	got := must(r.Purge(ctx, bucket, 0))(t)
	if left := must(NoncurrentBytes(ctx, bucket))(t); got != want || left != want.Locked {
		t.Errorf("purged %+v and left %d, want %+v", got, left, want)
	}
	if freed, locked, err := bucket.Purge(ctx, foreign, 0); err != nil || freed+locked != 1 {
		t.Errorf("another program's object was purged: %v", err)
	}
	check(t, restores(r, id, v))

	// Someone deletes a pack that a copy needs. Its old version is the only way back.
	var pack string
	check(t, store.List(ctx, packsPrefix, "", func(o objstore.Object) bool { pack = o.Name; return false }))
	check(t, store.Delete(ctx, pack))
	_, err := r.Purge(ctx, bucket, 0)
	wantError(t, err, atoll.ErrCorrupt)
}
