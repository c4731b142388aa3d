package medium

import (
	"context"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// RecordedPlacement reports on which copysets of st a medium's own segments are, by its head and manifest.
// Unsealed segments count, with an unknown length. The caller needs neither the medium's epoch nor its key.
func RecordedPlacement(ctx context.Context, opts Options, st *catalog.State, id atoll.MediumID) ([]Placement, error) {
	k, err := newForeign(opts, id).current(ctx)
	if err != nil {
		return nil, err
	}
	p := placements{st: st, index: map[placementKey]int{}}
	add := func(o atoll.Ordinal) {
		e := k.entry(o)
		sealed := e.State == stateLive && e.Length > 0
		if sealed || e.State == stateOpen {
			p.add(id, o, e, false)
		}
	}
	for o := range k.late {
		add(o)
	}
	for i, chunk := range k.chunks {
		for j := range chunk {
			o := atoll.Ordinal((k.man.First+i)*chunkEntries + j + 1)
			if _, late := k.late[o]; !late {
				add(o)
			}
		}
	}
	return p.list, nil
}
