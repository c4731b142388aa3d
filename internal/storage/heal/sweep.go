package heal

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// swept is what the last sweep of a node found.
type swept struct {
	stamp  stamp
	strays map[atoll.SegmentID]time.Time // Each stray has been known since this time.
}

// sweep looks now and then what the nodes of this process hold, and evicts what
// they need not hold any more.
func (h *Healer) sweep(ctx context.Context) {
	last := map[atoll.NodeID]swept{}
	for {
		for id, node := range h.opts.Local() {
			if ctx.Err() != nil {
				return
			}
			last[id] = h.sweepNode(ctx, id, node, last[id])
		}
		if retry.Sleep(ctx, h.opts.Sweep) != nil {
			return
		}
	}
}

// sweepNode evicts the strays of one node whose grace has passed. It
// returns since when the others are known.
func (h *Healer) sweepNode(ctx context.Context, id atoll.NodeID, node Node, last swept) swept {
	st := h.opts.Catalog.State()
	now := stampOf(st, node)
	if now == last.stamp && len(last.strays) == 0 {
		return last
	}
	list, err := h.opts.Nodes.ListNodeFunc(ctx, id, func(c wire.SegmentInfo) bool { return isStray(st, id, c.Seg) || isEmpty(c) })
	if err != nil {
		return last
	}
	st = h.opts.Catalog.State()
	next := map[atoll.SegmentID]time.Time{}
	ripe := map[atoll.CopysetID][]wire.SegmentInfo{}
	heads := lookup{}
	for _, c := range list {
		if !isStray(st, id, c.Seg) && !isEmpty(c) {
			continue
		}
		set := st.CopysetOf(c.Seg)
		next[c.Seg] = last.strays[c.Seg]
		if next[c.Seg].IsZero() {
			next[c.Seg] = time.Now()
		}
		due := time.Since(next[c.Seg]) >= h.opts.Grace
		if due && !isStray(st, id, c.Seg) && isKnown(h.head(ctx, heads, c.Seg.Medium)) {
			delete(next, c.Seg) // A later deletion of its medium lists it.
		} else if due && len(set.Moves) == 0 {
			ripe[set.ID] = append(ripe[set.ID], c)
		}
	}
	if len(ripe) > 0 && st.Restored == nil {
		h.evict(ctx, id, node, st, ripe)
	}
	return swept{now, next}
}

// isKnown reports whether the catalog has answered with a head.
func isKnown(head *catalog.Head) bool { return head != nil && head.Medium != 0 }

// isEmpty reports whether nothing was written to a replica. A disk that hung may have created it after its medium's deletion.
func isEmpty(c wire.SegmentInfo) bool { return c.Length == 0 && !c.Damaged }

// isStray reports whether the catalog knows a segment's copyset, and a node neither as a
// member nor as one on its way in.
func isStray(st *catalog.State, id atoll.NodeID, seg atoll.SegmentID) bool {
	s := st.CopysetOf(seg)
	_, in := s.Incoming(id)
	return s.ID != 0 && !in && !slices.Contains(s.Nodes, id)
}

// membersRead reports whether every member can read a segment. A node that has just started lists segments whose files it has not seen yet.
func (h *Healer) membersRead(ctx context.Context, set catalog.Copyset, seg atoll.SegmentID) bool {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for _, id := range set.Nodes {
		node, err := h.opts.Nodes.Node(id)
		if err != nil {
			return false
		}
		header, err := node.Index(ctx, seg, 0, 1)
		if err != nil {
			return false
		}
		header.Release()
	}
	return true
}

// evict removes copies that every member of their copysets was just seen to hold, or
// that their head lists as dropped, or that are empty and have no head (H5).
func (h *Healer) evict(ctx context.Context, id atoll.NodeID, node Node, st *catalog.State, ripe map[atoll.CopysetID][]wire.SegmentInfo) {
	sets, ask := map[atoll.CopysetID]bool{}, []atoll.NodeID{}
	for set, copies := range ripe {
		if !slices.ContainsFunc(copies, func(c wire.SegmentInfo) bool { return isStray(st, id, c.Seg) }) {
			continue
		}
		sets[set] = true
		for _, n := range st.Copysets[set].Nodes {
			if !slices.Contains(ask, n) {
				ask = append(ask, n)
			}
		}
	}
	answers := h.list(ctx, ask, func(c wire.SegmentInfo) bool { return sets[st.CopysetOf(c.Seg).ID] })
	heads := lookup{}
	gone, kept := 0, 0
	var bytes int64
	for set, copies := range ripe {
		for _, c := range copies {
			spare := evictable(st.Copysets[set], c.Seg, answers) && h.membersRead(ctx, st.Copysets[set], c.Seg)
			if !spare { // new members never get a dropped segment (H2), and a closed medium does not remove it
				head := h.head(ctx, heads, c.Seg.Medium)
				spare = head != nil && head.HasDropped(c.Seg)
			}
			orphan := isEmpty(c) && h.head(ctx, heads, c.Seg.Medium) == nil
			now := h.opts.Catalog.State()
			if ctx.Err() != nil {
				return
			}
			spare = spare && isStray(now, id, c.Seg) && now.CopysetOf(c.Seg).Version == st.Copysets[set].Version
			if !spare && (!orphan || now.Restored != nil) {
				kept++
				continue
			}
			if err := node.Evict(ctx, c.Seg); err != nil {
				h.log.WarnContext(ctx, "replica not evicted", "seg", c.Seg, "node", id, "err", err)
				continue
			}
			gone++
			bytes += c.Size.Bytes()
			h.log.DebugContext(ctx, "copy evicted", "seg", c.Seg, "node", id, "ver", st.Copysets[set].Version)
		}
	}
	h.opts.Metrics.evicted(gone)
	if gone > 0 {
		h.log.InfoContext(ctx, "replicas evicted; their copysets have other members", "node", id, "count", gone, "bytes", bytes)
	}
	if kept > 0 {
		h.log.DebugContext(ctx, "copies kept that not every member holds", "node", id, "count", kept)
	}
}
