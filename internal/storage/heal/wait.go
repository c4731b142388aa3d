package heal

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// reportWaitAfter is how long a move may wait with nothing to copy before it is reported. It exceeds the
	// time in which a primary seals its segments.
	reportWaitAfter = time.Minute
	// reportedPause is the time between looks at a move whose wait is reported.
	reportedPause = 10 * time.Second
)

// wait is a move that has nothing to copy and cannot finish.
type wait struct {
	since  time.Time
	report catalog.Stall // report is empty until reportWaitAfter has passed.
}

// recorded asks the media for the lengths of the segments that hold up a settled move (H8). It leaves out a
// medium until fenceAndSeal has run, which completes the members' copies too.
func (w *worker) recorded(ctx context.Context, set catalog.Copyset, waiting []atoll.SegmentID) map[atoll.SegmentID]atoll.BlockNo {
	if m, _ := set.Incoming(w.id); !m.Settled {
		return nil
	}
	byMedium := map[atoll.MediumID][]atoll.SegmentID{}
	for _, seg := range waiting {
		if !w.tried[seg.Medium].IsZero() {
			byMedium[seg.Medium] = append(byMedium[seg.Medium], seg)
		}
	}
	return w.lengths(ctx, set, byMedium)
}

// withoutDeleted leaves out the failed copies of segments that their primary has deleted here and no longer needs.
// Other members may have missed that deletion, and only the medium's next primary would repeat it.
func (w *worker) withoutDeleted(ctx context.Context, set catalog.Copyset, failed []job) []job {
	refused := map[atoll.MediumID][]atoll.SegmentID{}
	for _, j := range failed {
		if w.h.opts.Media != nil && errors.Is(w.failure(j.seg).err, atoll.ErrFenced) {
			refused[j.seg.Medium] = append(refused[j.seg.Medium], j.seg)
		}
	}
	lengths := w.lengths(ctx, set, refused)
	return slices.DeleteFunc(failed, func(j job) bool {
		length, known := lengths[j.seg]
		return known && length == 0
	})
}

func (w *worker) lengths(ctx context.Context, set catalog.Copyset, byMedium map[atoll.MediumID][]atoll.SegmentID) map[atoll.SegmentID]atoll.BlockNo {
	all := map[atoll.SegmentID]atoll.BlockNo{}
	for id, segs := range byMedium {
		reading, cancel := context.WithTimeout(ctx, settleTime)
		lengths, err := w.h.opts.Media.Lengths(reading, id, segs)
		cancel()
		if err != nil {
			w.failed(ctx, "manifest not read; its medium's copyset waits for it", set.ID, err)
		}
		maps.Copy(all, lengths)
	}
	return all
}

// noteWait records whether a move that has not finished waits, and for what.
func (w *worker) noteWait(ctx context.Context, set atoll.CopysetID, v *verdict) {
	now := w.wait(set)
	if now.since.IsZero() {
		now.since = time.Now()
	}
	if time.Since(now.since) >= reportWaitAfter {
		before := now.report
		now.report = catalog.Stall{Segments: max(1, len(v.waiting)), Waits: true}
		if len(v.silent) > 0 {
			now.report.Silent = v.silent[0]
		} else if len(v.waiting) > 0 {
			now.report.Medium = w.h.nameOf(ctx, v.waiting[0].Medium)
		}
		now.report.Err = "it waits for other nodes or for a primary"
		if !before.Waits || before.Silent != now.report.Silent || before.Medium != now.report.Medium { // A wait can last for hours.
			w.h.log.InfoContext(ctx, "replacement waits", "copyset", set, "node", w.id, "medium", now.report.Medium, "silent", v.silent)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.waits[set] = now
}

func (w *worker) wait(set atoll.CopysetID) wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.waits[set]
}

func (w *worker) forgetWait(set atoll.CopysetID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.mu.waits, set)
}

// rests reports whether a move's wait is reported and was looked at lately.
func (w *worker) rests(set atoll.CopysetID) bool {
	return w.wait(set).report.Waits && time.Since(w.stalled[set]) < reportedPause
}

// withWaits adds the reported waits to s. Unless s describes a failure, it then describes the first of them.
func withWaits(s catalog.Stall, waits map[atoll.CopysetID]wait) catalog.Stall {
	for _, set := range slices.Sorted(maps.Keys(waits)) {
		if report := waits[set].report; s.Segments == 0 {
			s = report
		} else {
			s.Segments += report.Segments
		}
	}
	return s
}
