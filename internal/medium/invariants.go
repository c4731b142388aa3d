package medium

import (
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// assertHeadStep checks a primary's change of its head before the catalog gets it.
func assertHeadStep(old, next catalog.Head) {
	id := old.Medium
	atoll.Assert(next.Epoch == old.Epoch, "M7: the primary of medium %v changes its epoch from %v to %v", id, old.Epoch, next.Epoch)
	atoll.Assert(next.Next >= old.Next, "M10: the next ordinal of medium %v falls from %d to %d", id, old.Next, next.Next)
	for _, u := range next.Unsealed {
		fresh := u.Seg.Ordinal >= old.Next && u.Seg.Ordinal < next.Next
		atoll.Assert(fresh || unsealedAt(old, u.Seg) >= 0, "M10: segment %v is given out again", u.Seg)
	}
	newManifest := fromBlockRef(old.Manifest) != fromBlockRef(next.Manifest)
	for _, u := range old.Unsealed {
		atoll.Assert(newManifest || lists(next, u.Seg), "M1: segment %v leaves the head without a manifest", u.Seg)
	}
	for _, s := range old.Sealed {
		i := sealedAt(next, s.Seg)
		atoll.Assert(newManifest || i >= 0, "M1: sealed segment %v leaves the head without a manifest", s.Seg)
		atoll.Assert(i < 0 || next.Sealed[i].Length == s.Length, "M2: the sealed length of segment %v changes", s.Seg)
	}
}

// lists reports whether a head knows of a segment, in whatever state.
func lists(h catalog.Head, seg atoll.SegmentID) bool {
	covers := func(r catalog.OrdinalRange) bool { return r.First <= seg.Ordinal && seg.Ordinal <= r.Last }
	return unsealedAt(h, seg) >= 0 || sealedAt(h, seg) >= 0 || slices.Contains(h.Dropped, seg) || slices.ContainsFunc(h.Abandoned, covers)
}
