package catalog

import (
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// OrdinalRange is the segments of a medium from First to Last, inclusive.
type OrdinalRange struct {
	First atoll.Ordinal `json:"first"`
	Last  atoll.Ordinal `json:"last"`
}

// HasDropped reports whether the head records, singly or in a range, that one of its medium's segments holds nothing.
func (h *Head) HasDropped(seg atoll.SegmentID) bool {
	covers := func(r OrdinalRange) bool { return r.First <= seg.Ordinal && seg.Ordinal <= r.Last }
	return slices.Contains(h.Dropped, seg) || slices.ContainsFunc(h.Abandoned, covers)
}
