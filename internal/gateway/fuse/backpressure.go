package fuse

import (
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// The journals of a server share one part of its memory budget. A change that does not fit waits for a checkpoint of
// its own mount, never for another mount. A checkpoint needs no space in the journal, and an empty journal takes any
// request.
//
// A change does not wait if that may not help: see pace. It then exceeds the limit, because a gap would end the mount at
// the very crash that may be the cause. Only when the share is overrun does it leave a gap.

const (
	// minJournal is what a journal may occupy whatever the others do. A smaller one is not counted in the share.
	minJournal = 2 << 20
	// clientShare is the share of a journal outside a server. It lets the journal have 64 MiB.
	clientShare = (64<<20)*4/3 + 1
	// spaceWait is how long a change waits for space at most.
	spaceWait = 10 * time.Second
)

// takeOver makes an opened journal this process's, and frees what the last one's checkpoints have covered. With a nil
// share, the journal keeps one of its own.
func (j *journal) takeOver(memory *budget.Share) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for i, c := range j.chunks {
		if !c.resident {
			j.freeChunk(i)
		}
	}
	if memory != nil {
		j.memory, j.part = memory, nil
		j.setResident(j.resident)
	}
}

// setResident records how much of the ring is resident. mu is held.
func (j *journal) setResident(bytes int64) {
	j.resident = bytes
	if bytes > minJournal && !j.closed {
		if j.part == nil {
			j.part = j.memory.Join(nil)
		}
		j.part.Set(bytes)
	} else if j.part != nil {
		j.part.Leave()
		j.part = nil
	}
}

// limit returns how much of the ring may be resident. The busy journals divide three quarters of the share equally. The
// rest lets another one grow before they have shrunk, which one with a hanging medium does not. mu is held.
func (j *journal) limit() int64 {
	users := j.memory.Users()
	if j.part == nil {
		users++
	}
	return max(j.memory.Limit()*3/4/max(users, 1), minJournal)
}

// find returns the position for an entry, and false if there is no space. With exceed, the limit does not apply. mu is held.
func (j *journal) find(size uint64, exceed bool) (position uint64, ok bool) {
	if j.entries >= fs.MaxJournal-1 {
		return 0, false
	}
	if position, ok = j.place(size, false); ok {
		return position, true
	}
	grown := j.resident + int64(size)
	allowed := grown <= j.limit() && j.memory.Used()+int64(size) <= j.memory.Limit()
	if allowed || exceed || j.entries == 0 || grown <= minJournal {
		return j.place(size, true)
	}
	return 0, false
}

// lockWithSpace locks mu when a request fits into the journal, or is not to wait any longer.
func (j *journal) lockWithSpace(requestLen int) {
	var deadline <-chan time.Time
	for {
		j.mu.Lock()
		if j.progress == nil {
			return
		}
		if _, ok := j.find(entrySize(requestLen), false); ok {
			return
		}
		progress := j.progress
		j.requestCheckpoint()
		j.mu.Unlock()
		if deadline == nil {
			deadline = time.After(spaceWait)
		}
		select {
		case <-progress:
		case <-deadline:
			j.mu.Lock()
			return
		}
	}
}

// pace sets whether changes wait for space, and has those that wait look again. They do not while checkpoints fail or
// have stopped, or while one is held up by an earlier change, which may itself depend on them.
func (j *journal) pace(on bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.progress != nil {
		close(j.progress)
		j.progress = nil
	}
	if on {
		j.progress = make(chan struct{})
	}
}

func (j *journal) requestCheckpoint() {
	select {
	case j.due <- struct{}{}:
	default:
	}
}
