package volume

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// A segment that is damaged on all replicas cannot be compacted, and would stay the best victim for ever.
// This file lets the other segments go first.

// maxPostponed is the longest pause between two attempts to compact a damaged segment.
const maxPostponed = time.Hour

// postponed is the pause after a compaction has met damage. It doubles with each failure.
type postponed struct {
	since time.Time
	pause time.Duration
}

// noteOutcome postpones a segment if its compaction has met damage, or more live data than there is space to expand.
func (r *reclaimer) noteOutcome(o atoll.Ordinal, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.mu.damaged, func(_ atoll.Ordinal, p postponed) bool { return time.Since(p.since) > 2*maxPostponed })
	if !medium.Damaged(err) && !errors.Is(err, medium.ErrExpands) {
		return
	}
	if r.mu.damaged == nil {
		r.mu.damaged = map[atoll.Ordinal]postponed{}
	}
	longest := maxPostponed
	if !medium.Damaged(err) { // Nodes or space may be back at any time.
		longest = easyRest
	}
	r.mu.damaged[o] = postponed{since: time.Now(), pause: min(max(2*r.mu.damaged[o].pause, hardRest), longest)}
}

// victims returns the best segments to compact, without those that are postponed. There are at least n, if so many are worth it.
func (v *Volume) victims(n int) []medium.Victim {
	v.reclaim.mu.Lock()
	damaged := maps.Clone(v.reclaim.mu.damaged)
	v.reclaim.mu.Unlock()
	return slices.DeleteFunc(v.store.Victims(n+len(damaged)), func(victim medium.Victim) bool {
		p := damaged[victim.Ordinal]
		return time.Since(p.since) < p.pause
	})
}
