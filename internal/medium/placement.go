package medium

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Placement describes a group of segments that are stored on the same nodes in the same way.
type Placement struct {
	Copyset    atoll.CopysetID
	Code       catalog.Code   // Code is zero for replicas.
	Unverified []atoll.NodeID // Unverified lists the members whose replicas or shards are not known to be whole.
	Inherited  bool           // The segments belong to an ancestor.
	Segments   int
	NodeBytes  int64 // Each member holds this many bytes of the segments.
}

// copysetOf returns the copyset that holds one of the medium's own segments.
func (m *Medium) copysetOf(st *catalog.State, o atoll.Ordinal, s *slot) catalog.Copyset {
	_, _, named := s.get()
	return st.CopysetOf(atoll.SegmentID{Medium: m.id, Ordinal: o, Copyset: named})
}

// placements groups segments.
type placements struct {
	st    *catalog.State
	list  []Placement
	index map[placementKey]int
}

type placementKey struct {
	copyset    atoll.CopysetID
	code       catalog.Code
	unverified [atoll.MaxShards]atoll.NodeID
	inherited  bool
}

func (p *placements) add(id atoll.MediumID, o atoll.Ordinal, e entry, inherited bool) {
	e.Copyset = p.st.CopysetOf(atoll.SegmentID{Medium: id, Ordinal: o, Copyset: e.Copyset}).ID
	key := placementKey{copyset: e.Copyset, code: e.Code, inherited: inherited}
	n := copy(key.unverified[:], e.Unverified)
	i, known := p.index[key]
	if !known {
		i, p.index[key] = len(p.list), len(p.list)
		p.list = append(p.list, Placement{Copyset: e.Copyset, Code: e.Code, Unverified: append([]atoll.NodeID(nil), key.unverified[:n]...), Inherited: inherited})
	}
	if e.Code.Data != 0 {
		e.Length = e.shape().Length()
	}
	p.list[i].Segments++
	p.list[i].NodeBytes += e.Length.Bytes()
}

// Placement reports where the medium's segments are. For a clone it adds all segments in use of its
// ancestors' recent manifests, since any of them may hold what it shares. Its cost is proportional to the
// number of segments.
func (m *Medium) Placement(ctx context.Context) ([]Placement, error) {
	p := placements{st: m.opts.Catalog.State(), index: map[placementKey]int{}}
	m.ownPlacement(&p)
	l := m.line.Load()
	if l == nil {
		return p.list, nil
	}
	inherited, err := l.placement(ctx)
	if err != nil {
		return nil, fmt.Errorf("find the replicas of medium %v: %w", m.id, err)
	}
	return append(p.list, inherited...), nil
}

// inheritedAge is for how long the placement of ancestors is reused.
const inheritedAge = 30 * time.Second

// inheritedPlacement is where the segments of a clone's ancestors were at a time.
type inheritedPlacement struct {
	list []Placement
	at   time.Time
}

// placement loads the ancestors' manifests apart from those that reads use and wait for.
func (l *line) placement(ctx context.Context) ([]Placement, error) {
	if last := l.placed.Load(); last != nil && time.Since(last.at) < inheritedAge {
		return last.list, nil
	}
	p := placements{index: map[placementKey]int{}}
	for _, f := range l.from {
		if err := newForeign(f.opts, f.id).place(ctx, &p); err != nil {
			return nil, err
		}
	}
	l.placed.Store(&inheritedPlacement{p.list, time.Now()})
	return p.list, nil
}

// tails returns how many blocks each lane has written to its last segment.
func (m *Medium) tails() map[atoll.Ordinal]atoll.BlockNo {
	written := map[atoll.Ordinal]atoll.BlockNo{}
	for lane := range m.lanes {
		if w := m.lanes[lane].w.Load(); w != nil {
			tail, _ := w.Tail()
			written[tail.Ordinal] = tail.Block
		}
	}
	return written
}

// ownPlacement adds the segments that are not empty.
func (m *Medium) ownPlacement(p *placements) {
	written := m.tails()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, _, copyset := s.get()
		e := entry{Copyset: copyset, Code: s.code(), Length: s.length, Stored: s.stored}
		if st == stateOpen {
			e.Length = max(written[o], atoll.BlockNo(s.live.Load()))
		}
		if r := m.table.rare[o]; r != nil {
			e.Unverified = r.unverified
		}
		if (st == stateLive || st == stateOpen) && e.Length > 0 {
			p.add(m.id, o, e, false)
		}
	})
}

// Copysets returns the copysets that hold the medium's own data, in a list that is not nil. It does not wait.
func (m *Medium) Copysets() []catalog.CopysetUse {
	p := placements{st: m.opts.Catalog.State(), index: map[placementKey]int{}}
	m.ownPlacement(&p)
	list, seen := []catalog.CopysetUse{}, map[catalog.CopysetUse]bool{}
	for _, placed := range p.list {
		if use := (catalog.CopysetUse{ID: placed.Copyset, Data: placed.Code.Data, Splits: len(p.st.Copysets[placed.Copyset].Splits)}); !seen[use] {
			list, seen[use] = append(list, use), true
		}
	}
	return list
}

// summarizeCopysets completes the summary that Close is to leave, once all segments are sealed.
func (m *Medium) summarizeCopysets() {
	if s := m.own.summary.Load(); s != nil {
		if list := m.Copysets(); len(list) <= catalog.MaxSummaryCopysets {
			s.Copysets = list
		}
	}
}
