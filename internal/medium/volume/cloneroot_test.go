package volume

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A medium writes a manifest by itself when its head lists many segments, even before its first checkpoint.
func TestCloneKeepsParentWithoutCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		b := newMedBacking(t, c, 1<<20)
		parent := mustOpen(t, b.store(), Options{})
		defer parent.Abort()
		put(t, parent, 0, 7)
		version, err := parent.Backup(t.Context(), BackupOptions{})
		no(t, err)
		no(t, parent.Settled(t.Context()))
		b = b.clone(version.Number, 1).(*medBacking)
		clone := mustOpen(t, b.store(), Options{})
		for i := range uint64(40) {
			put(t, clone, 1, i)
			no(t, b.med.Roll(t.Context(), catalog.Hot))
		}
		time.Sleep(time.Second)
		clone = mustOpen(t, b.reopen(true, clone.Abort).store(), Options{})
		defer clone.Abort()
		if inherited, own := pageOf(t, clone, 0), pageOf(t, clone, 1); inherited != 7 || own != 39 {
			t.Fatalf("the pages have %d and %d, want 7 and 39", inherited, own)
		}
	})
}
