package node

import (
	"iter"

	"github.com/RaduBerinde/btreemap"

	"github.com/atollstore/atoll/internal/atoll"
)

// inventory holds a node's segments. Every read and append needs its lock, Node.mu, so nothing
// walks all of it while the node runs.
type inventory struct {
	all      *btreemap.BTreeMap[atoll.SegmentID, *seg]
	unsealed map[atoll.SegmentID]*seg
	changes  uint64
}

func newInventory() inventory {
	const degree = 16
	return inventory{all: btreemap.New[atoll.SegmentID, *seg](degree, compareIDs), unsealed: map[atoll.SegmentID]*seg{}}
}

// get returns nil for an unknown segment.
func (v *inventory) get(id atoll.SegmentID) *seg {
	_, s, _ := v.all.Get(id)
	return s
}

func (v *inventory) remove(id atoll.SegmentID) {
	v.all.Delete(id)
	delete(v.unsealed, id)
	v.changes++
}

// after yields the segments that follow id, in order.
func (v *inventory) after(id atoll.SegmentID) iter.Seq2[atoll.SegmentID, *seg] {
	return v.all.Ascend(btreemap.GT(id), btreemap.Max[atoll.SegmentID]())
}

func (v *inventory) counts() (all, unsealed int) { return v.all.Len(), len(v.unsealed) }

// track records that a segment is new, or that its seal or size has changed. The caller has its turn.
func (n *Node) track(s *seg) {
	_, isSealed := s.sealedAt()
	n.mu.Lock()
	defer n.mu.Unlock()
	v := &n.mu.segs
	v.all.ReplaceOrInsert(s.id, s)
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
