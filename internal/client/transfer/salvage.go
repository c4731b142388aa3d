package transfer

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/holes"
)

// LostRange is a part of an image that an export could not read.
type LostRange struct {
	Version string `json:"version,omitempty"`
	Offset  int64  `json:"offset"`
	Length  int64  `json:"length"`
}

const (
	// maxLostRanges bounds the memory of a Salvaged image. An export with more fails.
	maxLostRanges = 1 << 22
	// mapLeaf is how much of a volume is lost with one page of its map.
	mapLeaf = 2 << 20
)

// Salvaged is an Image whose unreadable blocks read as zeros.
type Salvaged struct {
	Image
	mu   sync.Mutex
	lost []LostRange
}

// Open implements Image.
func (s *Salvaged) Open(ctx context.Context, version string) (State, error) {
	state, err := s.Image.Open(ctx, version)
	if err != nil {
		return nil, err
	}
	return &salvagedState{State: state, image: s, version: version}, nil
}

// Lost returns what was replaced by zeros, in order, with adjacent ranges joined.
func (s *Salvaged) Lost() (joined []LostRange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortFunc(s.lost, func(a, b LostRange) int {
		return cmp.Or(cmp.Compare(a.Version, b.Version), cmp.Compare(a.Offset, b.Offset))
	})
	for _, r := range s.lost {
		joined = appendRange(joined, r)
	}
	return joined
}

// appendRange adds r to a list, as part of the last range if it begins there.
func appendRange(list []LostRange, r LostRange) []LostRange {
	if len(list) > 0 {
		last := &list[len(list)-1]
		if last.Version == r.Version && last.Offset <= r.Offset && r.Offset <= last.Offset+last.Length {
			last.Length = max(last.Length, r.Offset+r.Length-last.Offset)
			return list
		}
	}
	return append(list, r)
}

// record notes losses, and returns cause if there are too many.
func (s *Salvaged) record(cause error, ranges ...LostRange) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lost)+len(ranges) > maxLostRanges {
		return cause
	}
	s.lost = append(s.lost, ranges...)
	return nil
}

type salvagedState struct {
	State
	image   *Salvaged
	version string
}

// ReadAt implements State.
func (s *salvagedState) ReadAt(ctx context.Context, p []byte, off int64) error {
	var lost []LostRange
	var cause error
	read := func(p []byte, off int64) error { return s.State.ReadAt(ctx, p, off) }
	err := holes.ReadAround(p, off, read, func(off, n int64, err error) {
		lost, cause = appendRange(lost, LostRange{s.version, off, n}), err
	})
	return cmp.Or(err, s.image.record(cause, lost...))
}

// Holes implements State. What a lost page of the map describes is a hole.
func (s *salvagedState) Holes(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	return listAround(ctx, s.State.Holes, off, n, fn, func(n int64, cause error) error { return s.image.record(cause, LostRange{s.version, off, n}) })
}

// Changes implements State. What a lost page of either map describes counts as changed.
func (s *salvagedState) Changes(ctx context.Context, since string, off, n int64, fn func(n int64, changed bool) bool) error {
	changes := func(ctx context.Context, off, n int64, fn func(int64, bool) bool) error {
		return s.State.Changes(ctx, since, off, n, fn)
	}
	return listAround(ctx, changes, off, n, fn, func(int64, error) error { return nil })
}

// listAround asks list about ever less from off on, until it answers. If it cannot for one page of the map,
// listAround calls lost, and answers yes for that page.
func listAround(ctx context.Context, list lister, off, n int64, fn func(int64, bool) bool, lost func(n int64, cause error) error) error {
	leaf := min(n, mapLeaf-off%mapLeaf)
	for {
		var answers []answer // A failed call may have reported a range as unchanged that it did not reach.
		err := list(ctx, off, n, func(n int64, yes bool) bool {
			answers = append(answers, answer{n, yes})
			return len(answers) < muchToTell
		})
		switch {
		case err == nil:
		case !holes.Unreadable(err):
			return err
		case n > leaf:
			n = max(n/2, leaf)
			continue
		default:
			answers, err = []answer{{n, true}}, lost(n, err)
		}
		for _, a := range answers {
			if err != nil || !fn(a.n, a.yes) {
				break
			}
		}
		return err
	}
}

type answer struct {
	n   int64
	yes bool
}
