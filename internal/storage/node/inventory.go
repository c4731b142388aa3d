package node

import (
	"fmt"
	"slices"
	"sync"

	"github.com/RaduBerinde/btreemap"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// inventory holds a node's segments. Every read and append needs its lock, Node.mu, so nothing
// walks all of it while the node runs.
//
// A sealed segment without a defect needs only its state. It gets a seg when it is used, and may lose that again.
type inventory struct {
	loaded   *btreemap.BTreeMap[atoll.SegmentID, *seg]
	unsealed map[atoll.SegmentID]*seg
	count    int // count includes the segments that are not loaded.
	changes  uint64
	cursor   atoll.SegmentID // Unloading continues after this segment.

	// marked has a key for each *seg that needs repair, and for some that no longer do. It needs no lock.
	marked *sync.Map
}

func newInventory() inventory {
	return inventory{loaded: newTree[*seg](), unsealed: map[atoll.SegmentID]*seg{}, marked: new(sync.Map)}
}

// get returns nil for a segment that is not loaded.
func (v *inventory) get(id atoll.SegmentID) *seg {
	_, s, _ := v.loaded.Get(id)
	return s
}

func (v *inventory) remove(id atoll.SegmentID) {
	v.loaded.Delete(id)
	delete(v.unsealed, id)
	v.count--
	v.changes++
}

func (v *inventory) counts() (all, unsealed int) { return v.count, len(v.unsealed) }

// acquire returns a segment, which stays loaded until the caller releases it.
func (n *Node) acquire(id atoll.SegmentID) (*seg, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.mu.segs.get(id)
	if s == nil {
		st, _ := n.states.get(id)
		if st.flags&(exists|sealed) != exists|sealed {
			return nil, fmt.Errorf("segment %v on node %v: %w", id, n.id.Node, atoll.ErrNotExist)
		}
		s = &seg{id: id}
		s.mu.st, s.mu.tail.next, s.mu.unchecked = st, st.length, true
		n.mu.segs.loaded.ReplaceOrInsert(id, s)
	}
	s.users.Add(1)
	return s, nil
}

func (s *seg) release() { s.users.Add(-1) }

// lookup returns a segment, which stays loaded while it is unsealed or the caller has its turn.
func (n *Node) lookup(id atoll.SegmentID) (*seg, error) {
	s, err := n.acquire(id)
	if err == nil {
		s.release()
	}
	return s, err
}

// page describes up to max segments that follow an id, in order. A loaded segment overrides its state.
func (n *Node) page(after atoll.SegmentID, max int) []wire.SegmentInfo {
	if max <= 0 {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	rest := n.states.sealedAfter(after, max)
	var out []wire.SegmentInfo
	for id, s := range ascend(n.mu.segs.loaded, after) {
		i, same := slices.BinarySearchFunc(rest, id, func(c wire.SegmentInfo, id atoll.SegmentID) int { return compareIDs(c.Seg, id) })
		if len(out)+i >= max {
			break
		}
		out = append(append(out, rest[:i]...), s.info())
		if same {
			i++
		}
		rest = rest[i:]
	}
	if out == nil {
		return rest
	}
	return append(out, rest[:min(len(rest), max-len(out))]...)
}

// unloadStep is how many segments unloadSome looks at.
const unloadStep = 256

// unloadSome unloads segments in turn if too many are loaded, and reports whether another call may unload more.
func (n *Node) unloadSome() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := &n.mu.segs
	if v.loaded.Len() <= n.opts.MaxLoaded {
		return false
	}
	var idle []atoll.SegmentID
	from, seen := v.cursor, 0
	v.cursor = atoll.SegmentID{}
	for id, s := range ascend(v.loaded, from) {
		st, _ := n.states.get(id)
		if s.users.Load() == 0 && !n.turns.taken(id) && s.retire(st) {
			idle = append(idle, id)
		}
		seen++
		if seen == unloadStep {
			v.cursor = id
			break
		}
	}
	for _, id := range idle {
		v.loaded.Delete(id)
	}
	return len(idle) > 0
}

// retire ends the use of a seg if its recorded state and its footer say all that it knows.
// An append that has already found it is refused, as any is after the seal.
func (s *seg) retire(recorded state) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	defective := s.isDamaged() || m.footerBad || m.err != nil
	busy := m.runs != nil || m.verified != nil
	differs := m.st != recorded || m.tail.epoch > recorded.epoch
	if m.st.flags&sealed == 0 || defective || busy || differs {
		return false
	}
	m.gone = true
	return true
}

// track records that a segment is new, or that its seal or size has changed. The caller has its turn.
func (n *Node) track(s *seg) {
	_, isSealed := s.sealedAt()
	n.mu.Lock()
	defer n.mu.Unlock()
	v := &n.mu.segs
	_, _, known := v.loaded.ReplaceOrInsert(s.id, s)
	if !known {
		v.count++
	}
	if isSealed {
		delete(v.unsealed, s.id)
	} else {
		v.unsealed[s.id] = s
	}
	v.changes++
}

// Changes returns a number that grows whenever a segment is added, sealed, resized or removed.
func (n *Node) Changes() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.segs.changes
}
