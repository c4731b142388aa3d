package catalog

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// restoredStore returns a new store that holds a backup of c.
func restoredStore(t *testing.T, c *Catalog) *kv.Memory {
	t.Helper()
	must(c.Init(t.Context(), Cluster{}))(t)
	store := kv.NewMemory(kv.MemoryOptions{})
	if err := Load(t.Context(), store.Client("restore"), must(c.Backup(t.Context()))(t)); err != nil {
		t.Fatal(err)
	}
	return store
}

// replaceable sends requests to the current store. Its watches do not notice a replacement.
type replaceable struct{ atomic.Value }

func (r *replaceable) current() KV { return r.Load().(KV) }

func (r *replaceable) Get(ctx context.Context, key string) (KeyValue, error) {
	return r.current().Get(ctx, key)
}

func (r *replaceable) Range(ctx context.Context, prefix, after string, limit int) ([]KeyValue, int64, error) {
	return r.current().Range(ctx, prefix, after, limit)
}

func (r *replaceable) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	return r.current().Txn(ctx, t)
}

func (r *replaceable) Watch(ctx context.Context, prefix string, rev int64) <-chan kv.WatchBatch {
	return r.current().Watch(ctx, prefix, rev)
}

func (r *replaceable) Grant(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	return r.current().Grant(ctx, ttl)
}

func (r *replaceable) KeepAlive(ctx context.Context, id LeaseID) error {
	return r.current().KeepAlive(ctx, id)
}

func (r *replaceable) Revoke(ctx context.Context, id LeaseID) error {
	return r.current().Revoke(ctx, id)
}

// A server returns only when the restored catalog has passed the old one's revision.
func TestLateSurvivorOfARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, lost, store := t.Context(), kv.NewMemory(kv.MemoryOptions{}), new(replaceable)
		defer lost.Close()
		store.Store(lost.Client("a"))
		c := openCatalog(t, store)
		defer c.Close()
		id, before := must(c.CreateMedium(ctx, volume("v")))(t).ID, openSession(t, c, "a")
		ours := must(c.Acquire(ctx, id, before))(t)
		restored := restoredStore(t, c)
		defer restored.Close()
		before.Close(ctx)
		store.Store(restored.Client("a"))
		for range 100 {
			must(store.Txn(ctx, Txn{Then: []Op{{Key: "/other"}}}))(t)
		}

		after := openSession(t, c, "a")
		defer after.Close(ctx)
		wantErr(t, c.State().Reconciled(), atoll.ErrUnavailable)
		stored := must(c.Head(ctx, id))(t)
		wantErr(t, stored.Continues(ours), atoll.ErrFenced)
		ours.Process, ours.Rev = after.ID(), stored.Rev
		_, err := c.SwapHead(ctx, ours)
		wantErr(t, err, atoll.ErrFenced)
	})
}

// A medium was in the trash at the time of the backup, and was restored and written afterwards.
func TestFoundMediumLeavesTheTrash(t *testing.T) {
	for logged, want := range map[string]string{"v": "v", "new/name": "new/name", "taken": "taken-found-1", "taken/v": "found-ID"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, lost := t.Context(), kv.NewMemory(kv.MemoryOptions{})
			defer lost.Close()
			old := openCatalog(t, lost.Client("a"))
			defer old.Close()
			must(old.CreateMedium(ctx, volume("taken")))(t)
			m := must(old.CreateMedium(ctx, volume("v")))(t)
			must(old.TrashMedium(ctx, m, Trash{Expires: now()}))(t)
			restored := restoredStore(t, old)
			defer restored.Close()
			c := openCatalog(t, restored.Client("a"))
			defer c.Close()

			_, err := c.PurgeMedium(ctx, m.ID)
			wantErr(t, err, atoll.ErrUnavailable)
			m.Name = logged
			for range 2 { // Reconciliation makes a second pass for the names.
				must(c.PutFoundMedium(ctx, m))(t)
			}
			got := must(c.MediumByName(ctx, strings.Replace(want, "ID", m.ID.String(), 1)))(t)
			if got.ID != m.ID || got.State != MediumLive {
				t.Errorf("%s is %+v", want, got)
			}
			if notes := must(c.TrashNotes(ctx))(t); len(notes) != 0 {
				t.Errorf("the trash has %v", notes)
			}
		})
	}
}

// The backup was taken during an outage of the nodes, which hold none of the last segments that it lists.
func TestFoundHeadAccountsForUnwrittenSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, lost := t.Context(), kv.NewMemory(kv.MemoryOptions{})
		defer lost.Close()
		old := openCatalog(t, lost.Client("a"))
		defer old.Close()
		m := must(old.CreateMedium(ctx, volume("v")))(t)
		restored := restoredStore(t, old)
		defer restored.Close()
		c := openCatalog(t, restored.Client("a"))
		defer c.Close()

		seg := func(o atoll.Ordinal) atoll.SegmentID { return atoll.SegmentID{Medium: m.ID, Ordinal: o, Copyset: 1} }
		backup := Head{Medium: m.ID, Next: 7, Abandoned: []OrdinalRange{{2, 3}}, Dropped: []atoll.SegmentID{seg(4)},
			Sealed: []Sealed{{Seg: seg(5), Length: 1}}, Unsealed: []Unsealed{{Seg: seg(1)}, {Seg: seg(6)}}}
		found := Head{Medium: m.ID, Kept: 1, Next: 3, Sealed: []Sealed{{Seg: seg(1), Length: 9}}, Dropped: []atoll.SegmentID{seg(2)}}
		for _, h := range []Head{backup, found, found} {
			if err := c.PutFoundHead(ctx, h); err != nil {
				t.Fatal(err)
			}
		}
		h := must(c.Head(ctx, m.ID))(t)
		if h.Kept != 0 || h.Next != 7 || len(h.Sealed) != 2 || !slices.Equal(h.Unsealed, backup.Unsealed[1:]) ||
			!slices.Equal(h.Dropped, []atoll.SegmentID{seg(2), seg(4)}) || !slices.Equal(h.Abandoned, []OrdinalRange{{3, 3}}) {
			t.Errorf("the head is %+v", h)
		}
	})
}

// A backup of a catalog that was never reconciled is as old as the backup that it came from.
func TestBackupBeforeReconciliation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		lost := openCatalog(t, store.Client("a"))
		defer lost.Close()
		c := lost
		for range 2 {
			restored := restoredStore(t, c)
			defer restored.Close()
			c = openCatalog(t, restored.Client("a"))
			defer c.Close()
		}
		later := must(lost.CreateMedium(t.Context(), volume("v")))(t)
		if r := c.State().Restored; !r.Precedes(lost.State().Generation, later.Rev) {
			t.Errorf("%+v claims to include revision %d of the lost catalog", r, later.Rev)
		}
	})
}
