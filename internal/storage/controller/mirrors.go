package controller

import (
	"maps"
	"slices"
)

// mirrors adds a problem for each mirror whose clusters are in conflict.
func (h *judge) mirrors() {
	for _, name := range slices.Sorted(maps.Keys(h.st.Mirrors)) {
		if p, ok := h.st.Mirrors[name].Problem(); ok {
			h.problems = append(h.problems, p)
		}
	}
}
