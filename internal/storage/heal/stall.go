package heal

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// stallAfter is the number of failures in a row from which a copy is reported.
	stallAfter = 3
	// maxPause bounds the pause before a damaged segment is read again.
	maxPause = time.Minute
)

// failure is a segment whose last copy has failed.
type failure struct {
	count  int
	err    error
	medium string    // medium is set once the copy is reported.
	retry  time.Time // No copy is tried before this time.
}

// noteFailure records that a copy has failed. Only damage makes the next attempt wait, as it rarely passes by itself.
func (w *worker) noteFailure(ctx context.Context, seg atoll.SegmentID, err error) {
	f := w.failure(seg)
	f.count, f.err = f.count+1, err
	if f.count >= stallAfter {
		f.medium = w.h.nameOf(ctx, seg.Medium)
		if errors.Is(err, atoll.ErrCorrupt) {
			f.retry = time.Now().Add(min(again<<min(f.count-stallAfter+1, 10), maxPause))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.failures[seg] = f
}

// nameOf returns a medium's name, or else its ID.
func (h *Healer) nameOf(ctx context.Context, id atoll.MediumID) string {
	if rec, err := h.opts.Catalog.Medium(ctx, id); err == nil && rec.Name != "" {
		return rec.Name
	}
	return id.String()
}

func (w *worker) failure(seg atoll.SegmentID) failure {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.failures[seg]
}

func (w *worker) forgetFailures(of func(atoll.SegmentID) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.mu.failures, func(seg atoll.SegmentID, _ failure) bool { return of(seg) })
}

// stallOf sums up the copies that keep failing. It picks the same one each time, so that status stays steady.
func stallOf(failures map[atoll.SegmentID]failure) (s catalog.Stall) {
	first := ""
	for seg, f := range failures {
		if f.count < stallAfter {
			continue
		}
		s.Segments++
		if first == "" || seg.String() < first {
			first, s.Medium, s.Damaged = seg.String(), f.medium, errors.Is(f.err, atoll.ErrCorrupt)
			s.Err, _, _ = strings.Cut(f.err.Error(), "\n")
		}
	}
	return s
}
