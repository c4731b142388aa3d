package volume

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/medium"
)

// One index serves all versions of a list, and follows removals.
func TestChildren(t *testing.T) {
	v, random := new(Volume), rand.New(rand.NewPCG(1, 2))
	for _, n := range []uint64{30, 300} {
		var st medium.State
		for i := range n {
			st.Versions = append(st.Versions, medium.Version{Number: i + 1, Parent: i - random.Uint64N(min(i+1, 3))})
		}
		for range 5 {
			indexes := map[*childIndex]bool{}
			for number := range n + 2 {
				if got, want := v.children(&st, number), st.Children(number); !slices.Equal(got, want) {
					t.Fatalf("version %d of %d has the children %v, want %v", number, n, got, want)
				}
				indexes[v.hist.children.Load()] = true
			}
			if len(indexes) != 1 {
				t.Fatalf("%d versions were indexed %d times", len(st.Versions), len(indexes))
			}
			dropVersion(&st, st.Versions[random.IntN(len(st.Versions))].Number)
		}
	}
}
