package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Damaged returns, in order, the segments whose replicas the node knows to be missing or damaged, whatever found that out.
// It includes the unsealed ones whose end it cannot vouch for, as after an interrupted repair. It reads only memory,
// and takes time in proportion to its result.
func (n *Node) Damaged() (ids []atoll.SegmentID) {
	n.mu.segs.marked.Range(func(key, _ any) bool {
		s := key.(*seg)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.needsRepair() {
			ids = append(ids, s.id)
		} else {
			n.mu.segs.marked.Delete(s)
		}
		return true
	})
	slices.SortFunc(ids, compareIDs)
	return ids
}

// LostFile reports whether the node knows that the file of a segment is gone.
func (n *Node) LostFile(id atoll.SegmentID) bool {
	s, err := n.lookup(id)
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.missing
}

// isDamaged reports whether the replica is known to lack blocks that it once had. The caller holds s.mu.
func (s *seg) isDamaged() bool {
	m := &s.mu
	unsynced := m.err != nil && m.st.flags&doubtful != 0
	return m.damaged || m.missing || m.unreadable || m.ending == segment.Damaged || unsynced
}

// needsRepair reports whether Damaged lists the segment. The caller holds s.mu.
func (s *seg) needsRepair() bool {
	return !s.mu.gone && (s.isDamaged() || s.mu.st.flags&(sealed|doubtful) == doubtful)
}

// listIfDamaged must follow whatever can make needsRepair true. The caller holds s.mu.
func (n *Node) listIfDamaged(s *seg) {
	if s.needsRepair() {
		n.mu.segs.marked.Store(s, nil)
	}
}

// noteDamage records whether blocks that were compared with x were damaged, unless a repair has overtaken that finding.
func (n *Node) noteDamage(s *seg, x index, damaged bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !damaged || s.mu.repairs == x.repairs {
		s.mu.damaged = damaged
		n.listIfDamaged(s)
	}
}

// noteUnreadable records that the disk could not read some blocks of a segment.
func (n *Node) noteUnreadable(s *seg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.damaged = true
	n.listIfDamaged(s)
}

// fileOf acquires the handle of a segment. It marks a sealed one as missing if its file has vanished.
func (n *Node) fileOf(s *seg) (*handle, error) {
	h, err := n.handles.acquire(s.id)
	if !errors.Is(err, atoll.ErrNotExist) {
		return h, err
	}
	s.mu.Lock()
	lost := !s.mu.gone && s.mu.st.flags&sealed != 0
	if lost {
		s.mu.missing = true
		n.listIfDamaged(s)
	}
	s.mu.Unlock()
	if !lost {
		return nil, err
	}
	return nil, fmt.Errorf("its file is missing: %w", atoll.ErrCorrupt)
}
