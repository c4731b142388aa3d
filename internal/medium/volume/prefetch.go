package volume

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// prefetch has a source read those of the listed map pages that exist, if they are several.
func prefetch(ctx context.Context, s source, list []want) {
	list = slices.DeleteFunc(list, func(w want) bool { return w.loc == 0 })
	if len(list) > 1 {
		s.prefetch(ctx, list)
	}
}

// wantLeaf names a leaf of a node, which may be nil.
func wantLeaf(nd *node, li uint32) want {
	if nd == nil {
		return want{}
	}
	return want{leaf: true, idx: li, loc: nd.locs[li&(fan-1)]}
}

func (r *rooted) prefetch(ctx context.Context, list []want) {
	if list[0].node {
		r.prefetched = r.fetchNodes(ctx, list)
		return
	}
	r.read, r.leaves = r.read[:0], slices.Grow(r.leaves[:0], len(list))[:len(list)]
	if r.m.fetchAll(ctx, list, func(i int, p []byte) { leafLocations(p, &r.leaves[i]) }) != nil {
		return
	}
	for _, w := range list {
		r.read = append(r.read, w.idx)
	}
}

// prefetch loads the pages into the present map.
func (l *live) prefetch(ctx context.Context, list []want) {
	m := l.m
	var missing []want
	for _, w := range list {
		w = m.missingFor(w)
		if !w.none() && w.node == list[0].node {
			missing = append(missing, w)
		}
	}
	_ = m.fetchAll(ctx, missing, func(i int, p []byte) {
		m.mu.Lock()
		defer m.mu.Unlock()
		_ = m.install(missing[i], p)
	})
}

// missingFor returns what has to be loaded before a whole node or leaf is known.
func (m *pageMap) missingFor(w want) want {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.node {
		return m.t.needNodes(pageNo(w.idx)<<nodeBits, 1)
	}
	var locs [fan]atoll.Location
	_, w = m.t.lookup(pageNo(w.idx)<<leafBits, locs[:])
	return w
}
