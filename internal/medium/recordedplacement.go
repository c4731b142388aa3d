package medium

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// placementReadTimeout bounds each read of RecordedPlacement. A large manifest takes hundreds of reads.
const placementReadTimeout = 5 * time.Second

// RecordedPlacement reports on which copysets of st a medium's own segments are, by its head and manifest.
// Unsealed segments count, with an unknown length. The caller needs neither the medium's epoch nor its key.
func RecordedPlacement(ctx context.Context, opts Options, st *catalog.State, id atoll.MediumID) ([]Placement, error) {
	f := newForeign(opts, id)
	f.readTimeout = placementReadTimeout
	k, err := f.current(ctx)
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
