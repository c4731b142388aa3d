package node

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// load builds the map of segments from the states and the files (S3, S4). It
// brings the states up to date for the states file that is written next.
func (n *Node) load(loaded *loadedStates) error {
	var there map[atoll.SegmentID]bool
	if !n.listsLater(loaded) {
		var err error
		if there, err = n.loadFiles(loaded); err != nil {
			return err
		}
	}
	for id, st := range loaded.all {
		if st.flags&exists == 0 {
			continue
		}
		if st.flags&sealed == 0 && !loaded.clean {
			st.flags |= unclean
		}
		if st.flags&sealed == 0 && loaded.doubt {
			st.flags |= doubtful
		}
		loaded.all[id] = n.addSegment(st, there[id] || !loaded.listed)
		n.opts.Progress()
	}
	if !loaded.clean {
		for _, id := range loaded.shrunk[max(0, len(loaded.shrunk)-recentCuts):] {
			n.shrinking.add(id)
		}
	}
	return nil
}

// loadFiles brings the states and the directory into agreement, and returns the segments that have a file.
func (n *Node) loadFiles(loaded *loadedStates) (map[atoll.SegmentID]bool, error) {
	there, unexpected, err := n.listFiles(func(id atoll.SegmentID) bool {
		n.opts.Progress()
		return loaded.all[id].flags&(exists|deleted) == exists
	})
	if err != nil {
		return nil, err
	}
	for _, id := range unexpected {
		st, err := n.adoptOrRemove(id, loaded.all[id])
		if err != nil {
			return nil, err
		}
		if st.flags&exists != 0 {
			loaded.all[id] = st
		}
		n.opts.Progress()
	}
	loaded.listed = true
	loaded.forgetOld(n.fs)
	return there, nil
}

// adoptOrRemove gives a state to a file that has none (S3), or removes it if it has a tombstone (S4).
func (n *Node) adoptOrRemove(id atoll.SegmentID, st state) (state, error) {
	var size int64
	f, err := n.fs.Open(segmentPath(id))
	if err == nil {
		size, err = f.Size()
		_ = f.Close() // Nothing was written.
	}
	switch {
	case errors.Is(err, atoll.ErrNotExist):
		return st, nil
	case errors.Is(err, atoll.ErrInvalid):
		n.log.Warn("unknown file ignored", "name", segmentPath(id))
		return st, nil
	case st.flags&deleted != 0:
		return st, n.fs.Remove(segmentPath(id))
	case err != nil: // A smaller size could cut off data once the file opens again.
		size = atoll.BlockNo(atoll.MaxSegmentBlocks).Bytes()
	}
	st.id, st.flags = id, st.flags|exists|unclean
	st.size = atoll.BlockNo(min(max(size/atoll.BlockSize, atoll.SegmentBlocks), atoll.MaxSegmentBlocks))
	return st, nil
}

// addSegment counts a segment during Open, and loads it unless its state is enough. It returns the state.
func (n *Node) addSegment(st state, there bool) state {
	if st.flags&sealed == 0 || st.epoch == 0 || !there {
		return n.loadSegment(st, there)
	}
	n.mu.used += st.size.Bytes()
	n.mu.segs.count++
	_, worth := st.shrunk()
	if worth {
		n.shrinking.add(st.id)
	}
	return st
}

// loadSegment puts a segment into the map, and reads it unless it is sealed. It returns its
// state, which says that it is sealed if its footer says so.
func (n *Node) loadSegment(st state, there bool) state {
	s := &seg{id: st.id}
	s.predatesOpen.Store(true)
	m := &s.mu
	m.st = st
	defer n.track(s)
	defer func() {
		m.Lock()
		defer m.Unlock()
		n.listIfDamaged(s)
	}()
	n.mu.Lock()
	n.mu.used += st.size.Bytes()
	n.mu.Unlock()
	if !there {
		n.log.Error("segment file is missing; it will be repaired from other replicas", "seg", st.id)
		m.missing = true
		return st
	}
	if st.flags&sealed != 0 {
		m.tail.next, m.unchecked = st.length, true
		// Its state was once lost, and List must tell repair the epoch.
		_ = n.checkFooter(s) // The first use tries again.
		m.st.epoch = max(st.epoch, m.tail.epoch)
		_, worth := s.shrunk()
		if worth {
			n.shrinking.add(st.id)
		}
		return m.st
	}
	f, err := n.fs.Open(segmentPath(st.id))
	if err != nil {
		n.log.Error("segment cannot be opened", "seg", st.id, "err", err)
		m.missing = true
		return st
	}
	defer f.Close()
	if st.flags&unclean != 0 {
		// A killed process leaves writes that can be read and are not on stable storage.
		// The node is about to vouch for all that it reads (S1).
		if err := n.syncOnce(st.id, f); err != nil {
			n.log.Error("segment not synced; it will be repaired from other replicas", "seg", st.id, "err", err)
			m.st.flags |= doubtful
			m.err = fmt.Errorf("sync segment %v: %w (%w)", st.id, atoll.ErrIO, err)
		}
	}
	n.scan(s, f)
	return m.st
}

// scan reads an unsealed segment through.
func (n *Node) scan(s *seg, f host.File) {
	m := &s.mu
	got := segment.Scan(f, s.id, m.st.size)
	m.tail = tail{next: got.Length, sum: got.Sum, epoch: got.Epoch, seq: got.Seq, acked: got.Acked, batches: len(got.Batches)}
	m.ending = got.Ending
	if got.Sealed {
		m.st.flags |= sealed
		m.st.length, m.st.epoch = got.Length, max(m.st.epoch, got.Epoch)
		n.shrinking.add(s.id)
		return
	}
	if got.Length < m.st.length { // see noteLength
		got.Ending = segment.Damaged
		m.ending = got.Ending
	}
	m.idx = index{crcs: got.CRCs, batches: got.Batches}
	if got.Ending != segment.Whole {
		n.log.Warn("segment does not end cleanly", "seg", s.id, "ending", got.Ending.String(), "len", uint32(got.Length), "later", uint32(got.Later), "err", got.Err)
	}
}

// readFooterHead reads and checks the first block of a footer.
func readFooterHead(f host.File, st state) (segment.Footer, error) {
	buf := host.Alloc(atoll.BlockSize)
	defer buf.Release()
	if _, err := f.ReadAt(buf.Bytes(), st.length.Bytes()); err != nil {
		return segment.Footer{}, err
	}
	foot, err := segment.ParseFooterHead(buf.Bytes())
	if err == nil && (foot.Segment != st.id || foot.Length != st.length) {
		err = fmt.Errorf("footer is of segment %v, length %d: %w", foot.Segment, foot.Length, atoll.ErrCorrupt)
	}
	return foot, err
}
