package volume

import (
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// spaceBackoff spaces out compactions while they fail for lack of space. Each attempt uses up a segment's id and
// leaves a tombstone on the nodes, which a full disk has little space to record.
type spaceBackoff struct {
	mu          sync.Mutex
	first, last time.Time // The current series of failures began and last grew then.
	maxFree     int64     // No failure of the series had more free space.
}

// backoffShare is the part of a series' length that the next attempt waits, up to easyRest.
const backoffShare = 16

// note takes the result of a compaction, and the free space. A success ends the series.
func (b *spaceBackoff) note(err error, free int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch now := time.Now(); {
	case err == nil:
		b.first, b.last = time.Time{}, time.Time{}
	case !errors.Is(err, atoll.ErrNoSpace) || errors.Is(err, medium.ErrExpands):
	case now.Sub(b.last) > 2*easyRest:
		b.first, b.last, b.maxFree = now, now, free
	default:
		b.last, b.maxFree = now, max(b.maxFree, free)
	}
}

// waits reports whether it is too early for the next attempt. New free space ends the pause.
func (b *spaceBackoff) waits(free int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return free <= b.maxFree && time.Since(b.last) < min(b.last.Sub(b.first)/backoffShare, easyRest)
}
