package volume

import (
	"context"
	"slices"
	"unsafe"
)

// Nodes may take half of the map's memory. Beyond that, clean ones are evicted with their leaves, and dirty ones cause a
// checkpoint.
//
// A change needs its nodes from the last needNodes until put or clear. Meanwhile its pages are locked or in the write
// cache. So eviction takes three steps: it picks nodes that are not marked as used, leaves out those with such pages,
// and drops the others unless they have been marked since.

const (
	nodeMemory = int64(unsafe.Sizeof(node{}))
	// minNodes clean nodes stay, and so many dirty ones cause no checkpoint.
	minNodes = 64
	// One eviction looks at nodeTries loaded nodes, and drops extraNodes more than it must.
	nodeTries  = 256
	extraNodes = 16
)

// isChanging reports whether a change of some pages of a range may be under way. A write passes from its lock to the
// write cache, so the order of the checks matters.
func (v *Volume) isChanging(r pageRange) bool {
	return v.locks.overlaps(r) || v.wb.holds(r.from, uint64(r.to-r.from))
}

// allowEviction lets nodes be evicted from now on. A replay takes no locks, so it must have ended.
func (m *pageMap) allowEviction(isChanging func(pageRange) bool) {
	m.evicting.Lock()
	defer m.evicting.Unlock()
	m.isChanging = isChanging
}

// evictNodes drops some clean nodes if there are too many, and reports whether it has looked for any. The caller holds
// no lock for memory work.
func (m *pageMap) evictNodes() bool {
	if !m.evicting.TryLock() {
		return false
	}
	defer m.evicting.Unlock()
	if m.isChanging == nil {
		return false
	}
	m.mu.Lock()
	t, excess := m.t, m.t.excessNodes(m.total())
	victims := t.unusedNodes(excess)
	m.mu.Unlock()
	if len(victims) == 0 {
		return excess > 0
	}
	victims = slices.DeleteFunc(victims, func(ni uint32) bool {
		return m.isChanging(pageRange{pageNo(ni) << nodeBits, pageNo(ni+1) << nodeBits})
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	for w := range m.loading {
		if nd := t.nodeAt(int(w.idx >> leafBits)); w.leaf && nd != nil {
			nd.used = true // Otherwise many readers could keep each other from ever finishing.
		}
	}
	t.dropNodes(victims)
	m.limit()
	return true
}

// trimNodes calls evictNodes until it has been round the nodes twice: the first round only clears their marks.
func (m *pageMap) trimNodes() {
	m.mu.Lock()
	steps := 2*m.t.nodes/nodeTries + 2
	m.mu.Unlock()
	for steps > 0 && m.evictNodes() {
		steps--
	}
}

// withNode calls fn with a node of the present map, or nil if that has none there. mu is held during the call.
func (m *pageMap) withNode(ctx context.Context, ni uint32, fn func(*node)) error {
	for {
		m.evictNodes() // A walk that prefetches its nodes never calls load.
		m.mu.Lock()
		w := m.t.needNodes(pageNo(ni)<<nodeBits, 1)
		if w.none() {
			defer m.mu.Unlock()
			fn(m.t.nodeAt(int(ni)))
			return nil
		}
		m.mu.Unlock()
		if err := m.load(ctx, w); err != nil {
			return err
		}
	}
}

// maxNodes returns how many nodes a map may have in so much memory.
func maxNodes(memory int64) int { return max(int(memory/2/nodeMemory), minNodes) }

// excessNodes returns how many nodes are to be evicted. None are while frozen versions share them.
func (t *tree) excessNodes(memory int64) int {
	excess := t.nodes - max(maxNodes(memory), int(t.dirtyNodes)+minNodes)
	if excess <= 0 || len(t.frozen) > 0 {
		return 0
	}
	return excess + extraNodes
}

// unusedNodes returns up to n clean nodes that were not used since it last came by.
func (t *tree) unusedNodes(n int) (list []uint32) {
	for left, tries := len(t.top), nodeTries; left > 0 && tries > 0 && len(list) < n; left-- {
		t.nodeHand = (t.nodeHand + 1) % len(t.top)
		nd := t.top[t.nodeHand].node
		if nd == nil || nd.dirty {
			continue
		}
		if !nd.used {
			list = append(list, uint32(t.nodeHand))
		}
		nd.used = false
		tries--
	}
	return list
}

// dropNodes evicts the listed nodes that are still clean and unused, with their leaves.
func (t *tree) dropNodes(list []uint32) {
	leaves := false
	for _, ni := range list {
		nd := t.nodeAt(int(ni))
		if nd == nil || nd.used || nd.dirty || len(t.frozen) > 0 {
			continue
		}
		for _, l := range &nd.kids {
			if l != nil {
				t.mem, leaves = t.mem-l.mem(), true
			}
		}
		t.top[ni].node = nil
		t.nodes--
	}
	if leaves {
		t.ring = slices.DeleteFunc(t.ring, func(li uint32) bool { return t.top[li>>leafBits].node == nil })
	}
}
