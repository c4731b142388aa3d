package medium_test

import (
	"context"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// staleWatch sends requests to one store, and watches another.
type staleWatch struct {
	kv.KV
	watched kv.KV
}

func (s staleWatch) Watch(ctx context.Context, prefix string, rev int64) <-chan kv.WatchBatch {
	return s.watched.Watch(ctx, prefix, rev)
}

func TestViewBeforeRestoreIsNoticed(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, o := t.Context(), c.Owner("a")
		id, opts := o.Create("toy", 64).ID, o.Options()
		backup, err := o.Catalog.Backup(ctx)
		must(err)
		restored := kv.NewMemory(kv.MemoryOptions{})
		defer restored.Close()
		must(catalog.Load(ctx, restored.Client("operator"), backup))
		store := kv.NewSwitch(c.Memory.Client("a"))
		opts.Catalog, err = catalog.Open(ctx, staleWatch{store, c.Memory.Client("a")}, opts.Log)
		must(err)
		defer opts.Catalog.Close()
		for _, want := range []error{atoll.ErrNotExist, atoll.ErrUnavailable} {
			if _, err := medium.OpenView(ctx, opts, id, medium.VersionSpec{Number: 1}); !errors.Is(err, want) {
				t.Errorf("open: %v, want %v", err, want)
			}
			store.Use(restored.Client("a"))
		}
	})
}
