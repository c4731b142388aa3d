package node

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// A segment has the room of its full size while it is open. One that is sealed
// much shorter, because its writer was idle or rolled after a failure, gives the
// rest back a little later, in the background: first the state says so, durably,
// and that the file is no slot any more; then the file is cut. A crash in
// between leaves a file that is longer than need be, and is cut after the next
// open, or else at its first use.
type shrinking struct {
	mu    sync.Mutex
	short []atoll.SegmentID // sealed, perhaps worth cutting
	wake  chan struct{}     // space is short
}

func (q *shrinking) add(id atoll.SegmentID) {
	q.mu.Lock()
	q.short = append(q.short, id)
	q.mu.Unlock()
}

func (q *shrinking) take() []atoll.SegmentID {
	q.mu.Lock()
	defer q.mu.Unlock()
	ids := q.short
	q.short = nil
	return ids
}

// recentCuts is how many of the last cuts are repeated after a crash.
const recentCuts = 256

// slack is how many blocks are never worth cutting off.
const slack = 8

// shrunk returns the size that a sealed segment needs, and whether cutting it to
// that is worth a write of the file system's journal: it gives back a quarter, or
// the file could never be a slot.
func (s *seg) shrunk() (size atoll.BlockNo, worth bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	if m.st.flags&sealed == 0 || m.missing || m.gone || m.footerBad || m.err != nil {
		return 0, false
	}
	return m.st.shrunk()
}

func (s *state) shrunk() (size atoll.BlockNo, worth bool) {
	// As many batches as there can be, so that a footer made anew has room.
	size = s.length + segment.FooterBlocks(int(s.length), int(s.length))
	return size, size < s.size-s.size/4 || size+slack < s.size && !slotSize(s.size)
}

// shrinkLoop cuts segments every now and then, and at once when space is short. It also unloads segments.
func (n *Node) shrinkLoop() {
	tick := time.NewTicker(trimPause)
	defer tick.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-tick.C:
		case <-n.shrinking.wake:
		}
		for n.unloadSome() {
			runtime.Gosched() // Reads and appends wait for the lock.
		}
		n.shrinkAll()
	}
}

// shrinkAll cuts the segments that were sealed short since it was last called.
func (n *Node) shrinkAll() {
	ids := n.shrinking.take()
	slices.SortFunc(ids, compareIDs)
	for some := range slices.Chunk(slices.Compact(ids), maxGroup) {
		if n.stopped() != nil {
			return
		}
		if err := n.shrink(some); err != nil {
			n.log.Warn("unused space of short segments not freed", "err", err)
		}
	}
}

// shrink cuts segments with one write of their states. It holds all of their turns, so it waits for none.
func (n *Node) shrink(ids []atoll.SegmentID) (failed error) {
	var list []*seg
	for _, id := range ids {
		if n.turns.taken(id) {
			n.shrinking.add(id)
			continue
		}
		if err := n.control(context.Background(), id); err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		defer n.done(id)
		s, err := n.lookup(id)
		if err != nil {
			continue // deleted meanwhile
		}
		if err := n.checkFooter(s); err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		list = append(list, s)
	}
	return cmp.Or(n.cut(list...), failed)
}

// shrinkIfTight cuts a segment that was just sealed without delay when the disk is
// filling up. The caller has its turn. After an error the background tries again.
func (n *Node) shrinkIfTight(s *seg) {
	if n.roomFor(0, slotLimit()) == nil {
		return
	}
	_ = n.cut(s)
	select {
	case n.shrinking.wake <- struct{}{}: // for those sealed before
	default:
	}
}

// cut makes sealed segments and their files as small as is worth it. The caller has their turns.
func (n *Node) cut(list ...*seg) error {
	freed, err := n.setSizes(list)
	if err != nil {
		return err
	}
	for _, s := range list {
		s.mu.Lock()
		st := s.mu.st
		s.mu.Unlock()
		if st.flags&sealed != 0 {
			err = cmp.Or(err, n.cutFile(s.id, st.size))
		}
	}
	if freed > 0 {
		n.ballast.refill(freed)
	}
	return err
}

// setSizes makes sealed segments smaller where that is worth it, durably, and returns the bytes that this frees.
func (n *Node) setSizes(list []*seg) (freed int64, err error) {
	var segs []*seg
	var states []state
	for _, s := range list {
		if size, worth := s.shrunk(); worth {
			s.mu.Lock()
			st := s.mu.st
			s.mu.Unlock()
			freed += (st.size - size).Bytes()
			st.size, st.flags = size, st.flags&^prewritten
			segs, states = append(segs, s), append(states, st)
		}
	}
	if len(segs) == 0 {
		return 0, nil
	}
	if err := n.putState(states...); err != nil {
		return 0, err
	}
	for i, s := range segs {
		s.mu.Lock()
		s.mu.st.size = states[i].size
		s.mu.st.flags &^= prewritten
		s.mu.Unlock()
		n.track(s)
	}
	n.unreserveBytes(freed)
	n.full.Store(false)
	return freed, nil
}

// cutFile cuts a segment's file to its size if it is longer.
func (n *Node) cutFile(id atoll.SegmentID, size atoll.BlockNo) error {
	h, err := n.handles.acquire(id)
	if err != nil {
		return err
	}
	defer n.handles.release(h)
	if have, err := h.file.Size(); err != nil || have <= size.Bytes() {
		return err
	}
	return h.file.Truncate(size.Bytes())
}
