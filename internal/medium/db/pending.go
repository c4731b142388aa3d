package db

import (
	"bytes"
	"cmp"

	"github.com/RaduBerinde/btreemap"
)

// A group's pending entries are stored in the order of their IDs only. Once a search for those of one consumer has
// skipped many, the group gets an index by consumer in memory, which then follows every change.

const (
	maxPendingSkips = 256
	pendingKeyBytes = 56 // This is about what a key takes in a half-full node.
	pendingDegree   = 16
)

// pendingKey is a pending entry under the hash of its consumer's name.
type pendingKey struct {
	consumer uint64
	id       StreamID
}

func (k pendingKey) compare(other pendingKey) int {
	return cmp.Or(cmp.Compare(k.consumer, other.consumer), k.id.Compare(other.id))
}

type pendingIndex = btreemap.BTreeMap[pendingKey, struct{}]

// pendingIndexes holds the indexes of a database's groups.
type pendingIndexes struct {
	byGroup map[uint64]*pendingIndex
	keys    int64
}

func (p *pendingIndexes) forget(group uint64) {
	if index := p.byGroup[group]; index != nil {
		p.keys -= int64(index.Len())
		delete(p.byGroup, group)
	}
}

// PendingRange returns the lowest and the highest pending ID, or zeros if there is none.
func (g *Group) PendingRange() (first, last StreamID) {
	g.s.tx.eachID(g.id, StreamID{}, MaxStreamID(), false, func(id StreamID, _ []byte) bool { first = id; return false })
	g.s.tx.eachID(g.id, StreamID{}, MaxStreamID(), true, func(id StreamID, _ []byte) bool { last = id; return false })
	return first, last
}

// DeliveriesTo is Deliveries for one consumer, or for all if m is nil.
func (g *Group) DeliveriesTo(m *Consumer, from, to StreamID, fn func(id StreamID, d Delivery) bool) {
	if m == nil {
		g.Deliveries(from, to, fn)
		return
	}
	if m.Pending == 0 || from.Compare(to) > 0 {
		return
	}
	index := g.index()
	if index == nil {
		rest, done := g.scanDeliveries(m, from, to, fn)
		if done {
			return
		}
		index, from = g.buildIndex(), rest
	}
	for k := range index.Ascend(btreemap.GE(g.indexKey(m.Name, from)), btreemap.LE(g.indexKey(m.Name, to))) {
		d, ok := g.Delivery(k.id)
		if ok && bytes.Equal(d.Consumer, m.Name) && !fn(k.id, d) {
			return
		}
	}
}

// scanDeliveries is DeliveriesTo without an index. If one is worth building, it stops and returns where to go on.
func (g *Group) scanDeliveries(m *Consumer, from, to StreamID, fn func(StreamID, Delivery) bool) (rest StreamID, done bool) {
	left, skipped, done := m.Pending, 0, true
	g.Deliveries(from, to, func(id StreamID, d Delivery) bool {
		if bytes.Equal(d.Consumer, m.Name) {
			left--
			return fn(id, d) && left > 0
		}
		skipped++
		if skipped == maxPendingSkips && g.mayIndex(g.Pending) {
			rest, done = id, false
			return false
		}
		return true
	})
	return rest, done
}

// mayIndex reports whether so many more entries can be indexed.
func (g *Group) mayIndex(entries int64) bool {
	db := g.s.tx.db
	return g.s.tx.hasRanks() && (db.pending.keys+entries)*pendingKeyBytes <= int64(db.memory.share())
}

// index returns the group's index, or nil. Transactions and snapshots have none.
func (g *Group) index() *pendingIndex {
	if !g.s.tx.hasRanks() {
		return nil
	}
	return g.s.tx.db.pending.byGroup[g.id]
}

func (g *Group) indexKey(consumer []byte, id StreamID) pendingKey {
	return pendingKey{g.s.tx.shelf.hash(consumer), id}
}

func (g *Group) buildIndex() *pendingIndex {
	index := btreemap.New[pendingKey, struct{}](pendingDegree, pendingKey.compare)
	g.Deliveries(StreamID{}, MaxStreamID(), func(id StreamID, d Delivery) bool {
		index.ReplaceOrInsert(g.indexKey(d.Consumer, id), struct{}{})
		return true
	})
	all := &g.s.tx.db.pending
	if all.byGroup == nil {
		all.byGroup = make(map[uint64]*pendingIndex)
	}
	all.byGroup[g.id] = index
	all.keys += int64(index.Len())
	return index
}

// updateIndex notes that a consumer has got an entry (1) or lost it (-1).
func (g *Group) updateIndex(consumer []byte, id StreamID, by int64) {
	index := g.index()
	if index == nil {
		return
	}
	if by > 0 {
		index.ReplaceOrInsert(g.indexKey(consumer, id), struct{}{})
	} else {
		index.Delete(g.indexKey(consumer, id))
	}
	all := &g.s.tx.db.pending
	all.keys += by
	if index.Len() == 0 || !g.mayIndex(0) {
		all.forget(g.id)
	}
}
