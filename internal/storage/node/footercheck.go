package node

import (
	"errors"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// checkFooter examines a sealed segment that Open knows only from the states (S8), and does nothing for others.
// It marks a lost file as missing and a wrong footer as bad. After any other error, the next use tries again.
func (n *Node) checkFooter(s *seg) error {
	m := &s.mu
	m.Lock()
	st, unchecked := m.st, m.unchecked
	m.Unlock()
	if !unchecked {
		return nil
	}
	end, size, err := n.readEnd(st)
	lost := errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid)
	bad := errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrVersion) || errors.Is(err, io.EOF)
	if size > st.size.Bytes() {
		n.shrinking.add(s.id)
	}

	m.Lock()
	if !m.unchecked || m.gone { // Another call was faster.
		m.Unlock()
		return nil
	}
	switch {
	case err == nil:
		m.tail = end
	case lost:
		m.missing = true
	case bad:
		m.footerBad = true
	}
	failed := err != nil && !lost && !bad
	m.unchecked, m.unreadable = failed, failed
	n.listIfDamaged(s)
	m.Unlock()

	switch {
	case failed:
		return fmt.Errorf("read footer of segment %v on node %v: %w (%w)", s.id, n.id.Node, atoll.ErrCorrupt, err)
	case lost:
		n.log.Error("segment file is missing; it will be repaired from other replicas", "seg", s.id)
	case bad:
		n.log.Warn("footer is damaged; the whole segment will be scanned", "seg", s.id, "err", err)
	}
	return nil
}

// readEnd returns the tail of a sealed segment and the size of its file.
func (n *Node) readEnd(st state) (end tail, size int64, err error) {
	f, err := n.fs.Open(segmentPath(st.id))
	if err != nil {
		return end, 0, err
	}
	defer f.Close()
	foot, err := readFooterHead(f, st)
	if err == nil {
		size, err = f.Size()
	}
	return tail{next: st.length, sum: foot.Sum, epoch: foot.Epoch, seq: foot.Seq}, size, err
}

// footerIsSound reports whether the head of a sealed segment's footer has been read and is its own.
func (n *Node) footerIsSound(s *seg) bool {
	err := n.checkFooter(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	return err == nil && !s.mu.unchecked && !s.mu.footerBad && !s.mu.missing
}

// loadTail makes a segment's tail known, because recovery compares the tails of replicas.
func (n *Node) loadTail(s *seg) error {
	if n.checkFooter(s) == nil {
		return nil
	}
	if _, err := n.index(s); err != nil { // The index may be rebuilt from the batches.
		return err
	}
	return n.checkFooter(s)
}
