package pebblefs

import (
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
)

// Stores that are written alike all want to compact at the same time. So a compaction begins only when it has memory of
// their common share. Writers meanwhile slow down as they do for any late compaction.

const (
	// compactionBytes allows for the buffers of the tables that a compaction reads and writes.
	compactionBytes = 6 << 20
	// compactionTurn is how long a compaction keeps others waiting at most. Its medium may hang.
	compactionTurn = 3 * time.Second
)

// tryMemory reports whether the turn has its memory, which it takes if that needs no waiting. A store whose last
// compaction has failed takes no turn, because it would probably hang and keep the others waiting.
func (s *scheduler) tryMemory() bool {
	if s.memory == nil || s.release != nil || s.failing.Load() {
		return true
	}
	claim := s.memory.Claim()
	if !claim.Try(compactionBytes) {
		return false
	}
	s.hold(&claim)
	return true
}

// awaitMemory passes the turn on once it has its memory, unless the store closes first.
func (s *scheduler) awaitMemory() {
	claim := s.memory.Claim()
	if claim.WaitUnbounded(s.open, compactionBytes) == nil {
		s.hold(&claim)
		s.pass()
	}
}

func (s *scheduler) hold(claim *budget.Claim) {
	release := sync.OnceFunc(claim.Release)
	timer := time.AfterFunc(compactionTurn, release)
	s.release = func() {
		timer.Stop()
		release()
	}
}

func (s *scheduler) releaseMemory() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}
