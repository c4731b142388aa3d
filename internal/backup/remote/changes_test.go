package remote

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
)

// changeChecker is a ChangeSink that records which pages are written or zeroed.
type changeChecker struct{ checker }

func (c *changeChecker) Zero(ctx context.Context, off, n int64) error {
	return c.WriteAt(ctx, make([]byte, n), off)
}

// The changes between any two copies touch every page that differs, through holes and resizes.
func TestRestoreChanges(t *testing.T) {
	r, random := create(t, newMemory(), nil).small(), rand.New(rand.NewPCG(3, 4))
	touched := func(base, id string, want *version) map[uint64]bool {
		sink := &changeChecker{checker{want: want, seen: map[uint64]bool{}}}
		must(r.RestoreChanges(t.Context(), base, id, sink, RestoreOptions{}))(t)
		return sink.seen
	}
	v, copies := firstVersion(100), map[string]*version{}
	first := copyOf(t, r, v).ID
	v = v.next(func(v *version) { v.write(7, 1) })
	if got := touched(first, copyOf(t, r, v).ID, v); !maps.Equal(got, map[uint64]bool{7: true}) {
		t.Errorf("one changed page touches %v", got)
	}
	for range 12 {
		v = v.mutate(random)
		copies[copyOf(t, r, v).ID] = v
	}
	for base, from := range copies {
		for id, to := range copies {
			got := touched(base, id, to)
			for page := range to.pages {
				if max(from.seeds[page], zeroSeed) != max(to.seeds[page], zeroSeed) && !got[page] {
					check(t, fmt.Errorf("from %s to %s: page %d is left as it was", from.name, to.name, page))
				}
			}
		}
	}
}
