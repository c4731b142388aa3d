package remote

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Whichever operation finds a damaged pack, no copy that needs it counts towards retention.
func TestEveryCopyOfADamagedPackIsNoted(t *testing.T) {
	for _, finder := range []string{"copy", "restore", "prune"} {
		t.Run(finder, func(t *testing.T) {
			ctx, store := t.Context(), newMemory()
			r, v := create(t, store, nil), firstVersion(8)
			intact, before := copyOf(t, r, v), store.clone()
			v = v.next(func(v *version) { v.write(0, 8) })
			writer := copyOf(t, r, v)
			packs := store.names(packsPrefix)
			var last CopyResult
			for range 2 {
				v = v.next(func(v *version) { v.write(0, 6) })
				last = copyOf(t, r, v)
			}
			check(t, r.Forget(ctx, writer.ID))
			pack := packs[0]
			if before.objects[pack] != nil {
				pack = packs[1]
			}
			flip(store, pack, len(store.objects[pack])-1)
			switch finder {
			case "copy":
				delete(store.objects, pack)
				copyOf(t, r, v.next(func(*version) {}))
			case "restore":
				wantError(t, restores(r, last.ID, v), atoll.ErrCorrupt)
			case "prune":
				_, err := r.Prune(ctx, PruneOptions{})
				wantError(t, err, atoll.ErrCorrupt)
			}
			for _, c := range must(r.List(ctx, testMedium))(t)[1:3] { // These two copies need the pack.
				if !c.Damaged {
					t.Fatalf("copy %s is not marked as damaged", c.Version)
				}
			}
			check(t, restores(r, intact.ID, v.history["v1"]))
		})
	}
}
