package stream

import (
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// stallGap is the longest pause after failed entries across which a stall continues.
const stallGap = time.Second

// stallClock measures how long a writer has had entries without acknowledging any.
type stallClock struct {
	since    time.Duration // since is when the current wait began.
	timedOut time.Duration // timedOut is when entries last timed out, or 0 if an acknowledgement followed.
}

// begin notes an entry that finds the writer's queue empty.
func (s *stallClock) begin(now time.Duration) {
	if s.timedOut == 0 || now-s.timedOut > stallGap {
		s.since = now
	}
}

// Stalled returns how long entries have been waiting without any progress, or 0 if none
// waits. A retry of an entry that timed out continues its wait.
func (w *Writer) Stalled() time.Duration {
	w.turn.Lock()
	defer w.turn.Unlock()
	if w.core.stopped != nil || w.core.head == w.core.tail {
		return 0
	}
	return w.now() - max(w.stall.since, w.core.progress)
}

// Abort ends the writer without sealing anything, and returns the last segment that it sent a batch
// to, or 0. The segments that it registered after that one are empty.
func (w *Writer) Abort() (lastUsed atoll.Ordinal) {
	w.closing.Store(true)
	w.cancel()
	w.wg.Wait()
	w.turn.Lock()
	defer w.turn.Unlock()
	return w.lastUsed
}
