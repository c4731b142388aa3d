package remote

import (
	"testing"
)

func TestCopyFindsLossesOfALargeBase(t *testing.T) {
	start := newMemory()
	r, v1 := create(t, start, nil).small(), firstVersion(30)
	r.checkedPacks = 2
	v2 := v1.next(func(*version) {})
	copyOf(t, r, v1)
	for _, name := range start.names(packsPrefix) {
		store := start.clone()
		delete(store.objects, name)
		result := copyOf(t, r.on(store), v2)
		if result.Repaired != 6*PageSize {
			t.Errorf("without %s: %+v", name, result)
		}
		check(t, restores(r.on(store), result.ID, v2))
	}
}
