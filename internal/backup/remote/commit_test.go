package remote

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Objects vanish while the writer's reference is there, as when a late request has brought that back.
func TestCopyLooksForWhatItStored(t *testing.T) {
	start := newMemory()
	r, v1 := create(t, start, nil).small(), firstVersion(6)
	r.workers = 1
	v2 := v1.next(func(v *version) { v.pages = 18; v.write(6, 12) })
	copyOf(t, r, v1)
	base := start.clone()
	_, err := r.on(stopAfter(start, 1)).Copy(t.Context(), v2, v2.options())
	wantError(t, err, errInjected)
	// The victims are a resumed pack, the copy's own pack, its run, and the merged run.
	for victim := range 4 {
		store := start.clone()
		_, err := r.on(hooked{store, func(op, name string, request func() error) error {
			if op == "put" && strings.HasSuffix(name, string(stageCommit)) {
				var added []string
				for _, name := range append(store.names(packsPrefix), store.names(indexPrefix)...) {
					if base.objects[name] == nil {
						added = append(added, name)
					}
				}
				delete(store.objects, added[victim])
			}
			return request()
		}}).Copy(t.Context(), v2, v2.options())
		wantError(t, err, atoll.ErrConflict)
		check(t, allRestore(r.on(store), v1.history))
		check(t, restores(r.on(store), copyOf(t, r.on(store), v2).ID, v2))
	}
}
