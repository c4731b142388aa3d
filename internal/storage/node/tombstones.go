package node

import (
	"errors"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// keptTombstones is how many of the segments that were deleted or evicted last keep their state (S9).
// Such a state has three uses:
//
//   - It removes a file that a crash brings back (S4). That need ends when the removal is durable.
//   - It keeps a fenced primary from creating the segment, and then acknowledging writes to it. A primary creates
//     each replica once, and appends only when all exist. So this matters only where the fence came
//     before the creation, and such a fence is never forgotten. Earlier releases did not mark theirs, which
//     leaves those primaries to their leases.
//   - It refuses a creation that was on its way during the deletion. One that arrives after so many more deletions
//     leaves garbage, as a node does that has missed a deletion. The primary removes that, or heal (H5).
const keptTombstones = 4096

// syncNames makes it durable that segment files were created, removed or became slots.
func syncNames(fs host.FS) error {
	return errors.Join(fs.SyncDir(segmentsDir), fs.SyncDir(slotsDir))
}

// forgetOld drops the states that S9 does not keep. The caller holds the turn.
func (l *stateLog) forgetOld() {
	if !l.listed.Load() {
		return
	}
	all := l.snapshot()
	old := all.absentByAge()[:max(0, all.absent.Len()-keptTombstones)]
	old = slices.DeleteFunc(old, func(a absentEntry) bool { return a.hasFile || a.flags&fencedFirst != 0 })
	if len(old) == 0 || syncNames(l.fs) != nil { // The next rewrite tries again.
		return
	}
	for _, a := range old {
		l.mu.Lock()
		now, _ := l.mu.all.get(a.id)
		if now == a.stateEntry {
			l.mu.all.absent.Delete(a.id)
		}
		l.mu.Unlock()
	}
}

// forgetOld does the same before the table is built, because earlier releases have left millions of tombstones.
// The caller has removed their files.
func (s *loadedStates) forgetOld(fs host.FS) {
	old := len(s.absent) - keptTombstones
	if old <= 0 || syncNames(fs) != nil {
		return
	}
	recent := map[atoll.SegmentID]bool{}
	for _, id := range s.absent[old:] {
		recent[id] = true
	}
	kept := map[atoll.SegmentID]state{}
	for id, st := range s.all {
		if st.flags&(exists|fencedFirst) != 0 || recent[id] {
			kept[id] = st
		}
	}
	s.all, s.absent = kept, s.absent[old:]
}

// fileRemoved notes that an absent segment has no file any more.
func (l *stateLog) fileRemoved(id atoll.SegmentID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, e, ok := l.mu.all.absent.Get(id)
	if ok {
		e.hasFile = false
		l.mu.all.absent.ReplaceOrInsert(id, e)
	}
}

// expectsFile reports whether a segment exists, or this process has yet to remove its file.
func (l *stateLog) expectsFile(id atoll.SegmentID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, _ := l.mu.all.get(id)
	return e.flags&exists != 0 || e.hasFile
}
