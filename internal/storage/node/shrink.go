package node

import (
	"context"
	"runtime"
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
	for _, id := range n.shrinking.take() {
		if n.stopped() != nil {
			return
		}
		if err := n.shrink(id); err != nil {
			n.log.Warn("unused space of a short segment not freed", "seg", id, "err", err)
		}
	}
}

func (n *Node) shrink(id atoll.SegmentID) error {
	ctx, cancel := context.WithTimeout(context.Background(), atoll.RequestTimeout)
	defer cancel()
	if err := n.control(ctx, id); err != nil {
		return err
	}
	defer n.done(id)
	s, err := n.lookup(id)
	if err != nil {
		return nil // deleted meanwhile
	}
	if err := n.checkFooter(s); err != nil {
		return err
	}
	return n.cut(s)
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

// cut makes a sealed segment and its file as small as is worth it. The caller has its turn.
func (n *Node) cut(s *seg) error {
	if size, worth := s.shrunk(); worth {
		s.mu.Lock()
		freed := s.mu.st.size - size
		s.mu.Unlock()
		if err := n.setSize(s, size); err != nil {
			return err
		}
		defer n.ballast.refill(freed.Bytes())
	}
	if _, sealed := s.sealedAt(); !sealed {
		return nil
	}
	s.mu.Lock()
	size := s.mu.st.size
	s.mu.Unlock()
	return n.cutFile(s.id, size)
}

// setSize makes a sealed segment smaller, durably.
func (n *Node) setSize(s *seg, size atoll.BlockNo) error {
	s.mu.Lock()
	old := s.mu.st
	s.mu.st.size = size
	s.mu.st.flags &^= prewritten
	st := s.mu.st
	s.mu.Unlock()
	if err := n.putState(st); err != nil {
		s.mu.Lock()
		s.mu.st = old // the file is not cut before the state is durable
		s.mu.Unlock()
		return err
	}
	n.track(s)
	n.unreserve(old.size - size)
	n.full.Store(false)
	return nil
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
