package node

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/host"
	"github.com/atollstore/atoll/internal/segment"
)

// load builds the map of segments from the states and the files (S3, S4). It
// brings the states up to date for the states file that is written next.
func (n *Node) load(loaded *loadedStates) error {
	there := map[atoll.SegmentID]bool{}
	var unexpected []atoll.SegmentID
	err := n.fs.Names(segmentsDir, func(name string) {
		n.opts.Progress()
		id, ok := parseSegmentName(name)
		if !ok {
			n.log.Warn("unknown file ignored", "name", segmentsDir+"/"+name)
			return
		}
		there[id] = true
		if loaded.all[id].flags&(exists|deleted) != exists {
			unexpected = append(unexpected, id)
		}
	})
	if err != nil {
		return err
	}
	for _, id := range unexpected {
		if err := n.adoptOrRemove(id, loaded); err != nil {
			return err
		}
		n.opts.Progress()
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
		loaded.all[id] = n.loadSegment(st, there[id])
		n.opts.Progress()
	}
	if !loaded.clean {
		for _, id := range loaded.shrunk[max(0, len(loaded.shrunk)-recentCuts):] {
			n.shrinking.add(id)
		}
	}
	return nil
}

// adoptOrRemove gives a state to a file that has none (S3), or removes it if it has a tombstone (S4).
func (n *Node) adoptOrRemove(id atoll.SegmentID, loaded *loadedStates) error {
	var size int64
	f, err := n.fs.Open(segmentPath(id))
	if err == nil {
		size, err = f.Size()
		_ = f.Close() // Nothing was written.
	}
	st := loaded.all[id]
	switch {
	case errors.Is(err, atoll.ErrInvalid):
		n.log.Warn("unknown file ignored", "name", segmentPath(id))
		return nil
	case st.flags&deleted != 0:
		return n.fs.Remove(segmentPath(id))
	case err != nil: // A smaller size could cut off data once the file opens again.
		size = atoll.BlockNo(atoll.MaxSegmentBlocks).Bytes()
	}
	st.id, st.flags = id, st.flags|exists|unclean
	st.size = atoll.BlockNo(min(max(size/atoll.BlockSize, atoll.SegmentBlocks), atoll.MaxSegmentBlocks))
	loaded.all[id] = st
	return nil
}

// loadSegment puts a segment into the map, and reads it unless it is sealed. It returns its
// state, which says that it is sealed if its footer says so.
func (n *Node) loadSegment(st state, there bool) state {
	s := &seg{id: st.id}
	m := &s.mu
	m.st = st
	defer n.track(s)
	n.mu.used += st.size.Bytes()
	if !there {
		n.log.Error("segment file is missing; it will be repaired from other replicas", "seg", st.id)
		m.missing, m.damaged = true, true
		return st
	}
	if st.flags&sealed != 0 {
		m.tail.next, m.unchecked = st.length, true
		if st.epoch == 0 { // Its state was once lost, and List must tell repair the epoch.
			_ = n.checkFooter(s) // The first use tries again.
			m.st.epoch = m.tail.epoch
		}
		_, worth := s.shrunk()
		if worth {
			n.shrinking.add(st.id)
		}
		return m.st
	}
	f, err := n.fs.Open(segmentPath(st.id))
	if err != nil {
		n.log.Error("segment cannot be opened", "seg", st.id, "err", err)
		m.missing, m.damaged = true, true
		return st
	}
	defer f.Close()
	if st.flags&unclean != 0 {
		// A killed process leaves writes that can be read and are not on stable storage.
		// The node is about to vouch for all that it reads (S1).
		if err := f.Sync(); err != nil {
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
		m.damaged = got.Ending == segment.Damaged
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
