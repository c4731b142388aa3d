package pebblefs_test

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// damagedStore fails one read as if every replica of its blocks were damaged.
type damagedStore struct {
	volume.Store
	untilDamage int
}

func (s *damagedStore) ReadSums(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo, dst []byte, sums []uint32) error {
	if s.untilDamage--; s.untilDamage == 0 {
		return atoll.ErrCorrupt
	}
	return s.Store.ReadSums(ctx, o, block, dst, sums)
}

// A block of the journal that cannot be read is not its torn end: the operations in and behind it were acknowledged.
func TestDamagedJournalDoesNotOpenAnOlderState(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		store := &damagedStore{Store: volume.OnMedium(o.Open(o.Create("index", 1024).ID))}
		vol, err := volume.Open(t.Context(), store, volume.Options{})
		check(t, err)
		o.Defer(vol.Abort)
		fs, err := pebblefs.Open(t.Context(), vol, pebblefs.Options{})
		check(t, err)
		names := []string{"a", "b", "c"}
		for _, name := range names {
			f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
			check(t, err)
			check(t, f.Sync(), f.Close())
		}
		check(t, fs.Close(t.Context()))
		for read := 1; read <= 1+len(names); read++ { // The table comes first.
			store.untilDamage = read
			fs, err := pebblefs.Open(t.Context(), vol, pebblefs.Options{})
			if err == nil {
				found, _ := fs.List("")
				t.Errorf("with damage in read %d, it opens with the files %q", read, found)
				check(t, fs.Close(t.Context()))
			} else if !errors.Is(err, atoll.ErrCorrupt) {
				t.Errorf("read %d: %v", read, err)
			}
		}
	})
}
