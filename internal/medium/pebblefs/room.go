package pebblefs

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// unit is what runs are multiples of: what a leaf of the volume's map covers,
	// so that a removed file leaves whole leaves free.
	unit = 2 << 20
	// maxRun is the longest run.
	maxRun = 64 << 20
	// logRun is what a write-ahead log gets at once.
	logRun = maxRun
)

// span is a part of the volume in bytes.
type span struct{ from, to int64 }

// room is which parts of the volume no file has, in order and apart.
type room struct{ free []span }

// newRoom finds what the files of a tree leave free below end. An error means
// that two of them share a place.
func newRoom(t *tree, end int64) (*room, error) {
	var used []span
	for _, ino := range t.byID {
		for _, e := range ino.extents {
			at := int64(e.page) * atoll.BlockSize
			used = append(used, span{at, at + int64(e.blocks)*atoll.BlockSize})
		}
	}
	slices.SortFunc(used, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	r, at := &room{}, int64(firstFile)
	for _, u := range used {
		if u.from < at || u.to > end {
			return nil, fmt.Errorf("files share bytes %d to %d, or leave the volume: %w", u.from, u.to, atoll.ErrCorrupt)
		}
		r.give(span{at, u.from})
		at = u.to
	}
	r.give(span{at, end})
	return r, nil
}

// take returns a run of n bytes, or a shorter one if there is none so long.
func (r *room) take(n int64) (span, error) {
	best := -1
	for i, f := range r.free {
		if f.to-f.from >= n {
			best = i
			break
		}
		if best < 0 || f.to-f.from > r.free[best].to-r.free[best].from {
			best = i
		}
	}
	if best < 0 {
		return span{}, fmt.Errorf("the index is out of space: %w", atoll.ErrNoSpace)
	}
	f := &r.free[best]
	got := span{f.from, min(f.to, f.from+n)}
	if f.from = got.to; f.from == f.to {
		r.free = slices.Delete(r.free, best, best+1)
	}
	return got, nil
}

// give returns a run.
func (r *room) give(s span) {
	if s.from >= s.to {
		return
	}
	i, _ := slices.BinarySearchFunc(r.free, s, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	r.free = slices.Insert(r.free, i, s)
	if i+1 < len(r.free) && r.free[i+1].from == s.to {
		r.free[i].to = r.free[i+1].to
		r.free = slices.Delete(r.free, i+1, i+2)
	}
	if i > 0 && r.free[i-1].to == s.from {
		r.free[i-1].to = r.free[i].to
		r.free = slices.Delete(r.free, i, i+1)
	}
}
