package medium

import (
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Shortfall counts the segments of a medium that have less redundancy than its policy wants.
type Shortfall struct {
	Unverified int // These segments have a replica or shard that is not known to be whole.
	Narrow     int // These are refused, or on a copyset that is too small and will not grow; Miscoded lists them.
	Recent     int // These narrow segments need a checkpoint first.
}

// Any reports whether any segment lacks redundancy.
func (s Shortfall) Any() bool { return s.Unverified+s.Narrow > 0 }

// Shortfall counts the segments that lack redundancy. Its cost is proportional to the number of segments.
func (m *Medium) Shortfall() (out Shortfall) {
	narrow := m.narrowTest()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		if st != stateLive && st != stateOpen {
			return
		}
		if r := m.table.rare[o]; r != nil && len(r.unverified) > 0 {
			out.Unverified++
		}
		if !narrow(o, s) && !m.refused(o) {
			return
		}
		switch {
		case st == stateOpen: // The writer moves on to a new segment by itself.
			out.Narrow++
		case s.length > 0 && !m.before(&m.mu.man.Mark, lane, o): // Replay may need the whole segment.
			out.Narrow++
			out.Recent++
		case s.live.Load() > 0 || s.own > 0 || len(m.table.moved[o]) > 0:
			out.Narrow++
		default: // The next manifest drops it.
			out.Narrow++
			out.Recent++
		}
	})
	return out
}

// noteRefusal marks a segment as refused if err says that retries cannot complete one of its replicas.
// A node refuses a replica that was deleted under the current epoch, as one is after an interrupted recovery
// has sealed it at another length. The data of such a segment is moved to a new one.
func (m *Medium) noteRefusal(seg atoll.SegmentID, err error) {
	if !errors.Is(err, atoll.ErrFenced) && !errors.Is(err, atoll.ErrCorrupt) {
		return
	}
	m.mu.Lock()
	r := m.table.rare[seg.Ordinal]
	first := r != nil && !r.refused
	if first {
		r.refused = true
	}
	m.mu.Unlock()
	if first {
		m.log.Info("replica cannot be completed; moving the segment's data", "medium", m.id, "seg", seg, "err", err)
	}
}

// refused reports whether noteRefusal has marked a segment. The caller holds m.mu.
func (m *Medium) refused(o atoll.Ordinal) bool {
	r := m.table.rare[o]
	return r != nil && r.refused
}

// narrowTest returns a function that reports whether a segment has fewer replicas than the
// policy wants, on a copyset that keeps its size for the sake of other media.
func (m *Medium) narrowTest() func(atoll.Ordinal, *slot) bool {
	st, want := m.opts.Catalog.State(), m.Info().Policy.Replicas
	return func(o atoll.Ordinal, s *slot) bool {
		_, lane, _ := s.get()
		n := len(m.copysetOf(st, o, s).Nodes)
		return n > 0 && n < want && lane != catalog.Shards && s.code().Data == 0 && st.SizeInUse(n)
	}
}

// HoldsCode reports whether the medium has, or may be writing, shards of the code.
func (m *Medium) HoldsCode(code catalog.Code) (holds bool) {
	if len(m.encodes) > 0 {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(_ atoll.Ordinal, s *slot) {
		st, _, _ := s.get()
		stored := st == stateLive || st == stateOpen
		holds = holds || stored && s.code() == code
	})
	return holds
}
