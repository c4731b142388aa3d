package catalog

import (
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// restoredFrom opens a catalog from a backup of another.
func restoredFrom(t *testing.T, old *Catalog) *Catalog {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	wantErr(t, Load(t.Context(), store.Client("test"), must(old.Backup(t.Context()))(t)), nil)
	c := openCatalog(t, store.Client("test"))
	t.Cleanup(func() { c.Close() })
	return c
}

func TestRestoreRotatesToNoRetiredKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, ctx := newCatalog(t), t.Context()
		wantErr(t, old.BeginRotation(ctx, must(old.EnableEncryption(ctx, "retired"))(t), "present"), nil)
		must(old.FinishRotation(ctx, nil))(t)

		c := restoredFrom(t, old)
		s := must(c.OpenSession(ctx, Process{Roles: []string{"controller"}, Keys: []crypt.KeyID{"retired", "present"}}))(t)
		defer s.Close(ctx)
		if key := must(c.RepeatRotation(ctx))(t); key != "" {
			t.Fatalf("the cluster goes back to key %q", key)
		}
		wantErr(t, s.SetKeys(ctx, []crypt.KeyID{"later", "retired", "present"}), nil)
		if key := must(c.RepeatRotation(ctx))(t); key != "later" {
			t.Errorf("the cluster rotates to key %q, want the later one", key)
		}
	})
}
