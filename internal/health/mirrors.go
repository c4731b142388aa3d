package health

import (
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/catalog"
)

// mirrorProblems returns a problem for each mirror whose clusters are in conflict.
func mirrorProblems(st *catalog.State) (out []catalog.Problem) {
	for _, name := range slices.Sorted(maps.Keys(st.Mirrors)) {
		if p, ok := st.Mirrors[name].Problem(); ok {
			out = append(out, p)
		}
	}
	return out
}
