package medium

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Each failed attempt to write leaves a dropped segment in the head. A manifest would take them
// over, but needs a segment itself. This file keeps the head small until one can be written.

// longHeadPause is the time between a lane's segments while the head lists maxListed.
const longHeadPause = 5 * time.Second

// headFolded turns the dropped segments into ranges, once a manifest is overdue.
func headFolded(h catalog.Head, manifestAfter int) catalog.Head {
	if len(h.Dropped) < 2*manifestAfter {
		return h
	}
	ranges := slices.Clone(h.Abandoned)
	for _, seg := range h.Dropped {
		ranges = append(ranges, catalog.OrdinalRange{First: seg.Ordinal, Last: seg.Ordinal})
	}
	slices.SortFunc(ranges, func(a, b catalog.OrdinalRange) int { return cmp.Compare(a.First, b.First) })
	h.Dropped, h.Abandoned = nil, ranges[:1]
	for _, r := range ranges[1:] {
		last := &h.Abandoned[len(h.Abandoned)-1]
		if r.First == last.Last+1 {
			last.Last = r.Last
		} else {
			h.Abandoned = append(h.Abandoned, r)
		}
	}
	return h
}

// headWithoutRanges removes the ranges that a manifest took over. One that has grown since stays for the next.
func headWithoutRanges(h catalog.Head, taken []catalog.OrdinalRange) catalog.Head {
	h.Abandoned = slices.DeleteFunc(slices.Clone(h.Abandoned), func(r catalog.OrdinalRange) bool { return slices.Contains(taken, r) })
	return h
}

// mergeRanges enters abandoned segments into the table as gone. Their copysets are not known any
// more, so removeLeftovers deletes what nodes still hold of them.
func (t *table) mergeRanges(ranges []catalog.OrdinalRange) {
	for _, r := range ranges {
		for o := r.First; o <= r.Last; o++ {
			t.set(o, entry{State: stateGone})
		}
	}
}

// pace returns ErrBusy if the head is long and the lane has registered a segment recently. The
// pause grows with the head, but always ends, because the next segment may be the manifest's.
func (l *lane) pace(h catalog.Head, maxListed int) error {
	listed := len(h.Sealed) + len(h.Dropped)
	pause := longHeadPause * time.Duration(listed/maxListed)
	if time.Since(l.givenAt) < pause {
		return fmt.Errorf("register segment %d of medium %v: %d segments wait for a manifest, so attempts are %v apart: %w", h.Next, h.Medium, listed, pause, atoll.ErrBusy)
	}
	return nil
}
