package pebblefs_test

import (
	"cmp"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Overlapping tables pile up while compactions are postponed, but not until writers would wait.
func TestPostponedCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stopAt = 8
		x, err := pebblefs.OpenIndexOn(vfs.NewMem(), pebblefs.IndexOptions{Pebble: &pebble.Options{L0CompactionThreshold: 2, L0StopWritesThreshold: stopAt}})
		if err != nil {
			t.Fatal(err)
		}
		defer x.Close(t.Context())
		x.PostponeCompactions(true)
		for i := range 3 * stopAt {
			synctest.Wait()
			if n := x.Metrics().Compact.Count; (n == 0) != (i < stopAt) { // The first table is not in level 0.
				t.Fatalf("%d compactions after %d tables", n, i)
			}
			table, err := x.NewTable()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmp.Or(table.Set([]byte("k"), fmt.Append(nil, i)), table.Ingest(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		value, closer, err := x.Get([]byte("k"))
		if err != nil || string(value) != fmt.Sprint(3*stopAt-1) {
			t.Fatalf("%q, %v", value, err)
		}
		closer.Close()
	})
}
