package medium

import "github.com/atollstore/atoll/internal/base/atoll"

// Extent is a run of blocks as the nodes store it.
type Extent struct {
	Segment atoll.SegmentID
	Block   atoll.BlockNo
	Blocks  atoll.BlockNo
}

// Locate returns where the first of n blocks are stored now, after any compaction. It returns false unless
// each replica has them in plain text, or if finding them needs a read. The segment may be removed at any time.
func (m *Medium) Locate(o atoll.Ordinal, block, n atoll.BlockNo) (Extent, bool) {
	if l := m.line.Load(); l != nil && o < l.base {
		if i := l.find(o); i >= 0 {
			return l.from[i].locate(o, block, n)
		}
		return Extent{}, false
	}
	s := m.table.at(o)
	if s == nil || s.getSalt() != 0 {
		return Extent{}, false
	}
	if ref := m.table.remapRef(o); !ref.IsZero() {
		to, at, run := m.opts.Cache.follow(m.id, ref, block)
		s, o, block, n = m.table.at(to), to, at, min(n, run)
	}
	if s == nil {
		return Extent{}, false
	}
	return s.body(m.id, o).extent(state(s.info.Load()), block, n)
}

// locate is Medium.Locate by the manifest and the remaps that earlier reads have loaded.
func (f *foreign) locate(o atoll.Ordinal, block, n atoll.BlockNo) (Extent, bool) {
	k := f.now.Load()
	if k == nil {
		return Extent{}, false
	}
	e, ok := f.cachedEntry(k, o)
	if !ok || e.Salt != 0 {
		return Extent{}, false
	}
	if !e.Remap.IsZero() {
		to, at, run := f.opts.Cache.follow(f.id, e.Remap, block)
		o, block, n = to, at, min(n, run)
		e, ok = f.cachedEntry(k, o)
	}
	if !ok {
		return Extent{}, false
	}
	return e.body(f.id, o).extent(e.State, block, n)
}

// follow returns where a remap leads a block, and how many more follow it there. The ordinal is 0 if the remap
// is not in the cache or lacks the block.
func (c *Cache) follow(id atoll.MediumID, ref Ref, block atoll.BlockNo) (to atoll.Ordinal, at, n atoll.BlockNo) {
	if r, ok := c.get(id, ref).(*remap); ok {
		to, at, n, _ = r.find(block)
	}
	return to, at, n
}

// extent returns some blocks of a segment, and whether the segment exists as replicas.
func (b body) extent(st state, block, n atoll.BlockNo) (Extent, bool) {
	stored := st == stateOpen || st == stateLive
	return Extent{b.seg, block, n}, n > 0 && stored && !b.shape.IsCoded()
}
