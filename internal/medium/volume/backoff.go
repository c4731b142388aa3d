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
}

// backoffShare is the part of a series' length that the next attempt waits, up to easyRest.
const backoffShare = 16

// note takes the result of a compaction. A success ends the series.
func (b *spaceBackoff) note(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch now := time.Now(); {
	case err == nil:
		b.first, b.last = time.Time{}, time.Time{}
	case !errors.Is(err, atoll.ErrNoSpace) || errors.Is(err, medium.ErrExpands):
	case now.Sub(b.last) > 2*easyRest:
		b.first, b.last = now, now
	default:
		b.last = now
	}
}

// waits reports whether it is too early for the next attempt.
func (b *spaceBackoff) waits() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Since(b.last) < min(b.last.Sub(b.first)/backoffShare, easyRest)
}
