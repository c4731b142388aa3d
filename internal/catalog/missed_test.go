package catalog

import (
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A late node either holds the reconciliation up, or is refused until the next restore.
func TestLateNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, lost := t.Context(), kv.NewMemory(kv.MemoryOptions{})
		defer lost.Close()
		old := openCatalog(t, lost.Client("a"))
		defer old.Close()
		restored := restoredStore(t, old)
		defer restored.Close()
		c := openCatalog(t, restored.Client("a"))
		defer c.Close()

		searched := c.State().Rev
		wantErr(t, c.EnterLateNode(ctx, Node{ID: 4}), nil)
		wantErr(t, c.EndCompare(ctx, searched), atoll.ErrConflict)
		wantErr(t, c.EndCompare(ctx, c.State().Rev), nil)
		wantErr(t, c.EnterLateNode(ctx, Node{ID: 4}), nil)
		for range 2 {
			wantErr(t, c.EnterLateNode(ctx, Node{ID: 5}), ErrMissed)
		}

		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		wantErr(t, Load(ctx, store.Client("a"), must(c.Backup(ctx))(t)), nil)
		again := openCatalog(t, store.Client("a"))
		defer again.Close()
		wantErr(t, again.EnterLateNode(ctx, Node{ID: 5}), nil)
		if again.State().Nodes[5].Missed {
			t.Error("the node is still refused after a restore")
		}
	})
}
