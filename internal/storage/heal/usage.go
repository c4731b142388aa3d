package heal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// A node is counted again when its free space has changed by 1/recountShare of its size.
	recountShare = 400
	// countPage is how many segments are listed at a time.
	countPage = 1000
	// countTime bounds how long a paused node holds up its report.
	countTime = time.Second
)

// usage is how many bytes a node holds of each copyset.
type usage struct {
	sets  []catalog.SetBytes
	stray int64

	// These fields say under which conditions it was counted.
	at         time.Time
	free, revs int64
	stamp      stamp
}

// usageOf returns a count that agrees with the free space in a node's report, because the leader subtracts one
// from the other. Counting reads only memory.
func (h *Healer) usageOf(id atoll.NodeID, r *catalog.NodeReport) usage {
	h.mu.Lock()
	last := h.mu.usage[id]
	h.mu.Unlock()
	st, node := h.opts.Catalog.State(), h.opts.Local()[id]
	revs, drift := revisionsOf(st, id), max(r.Free-last.free, last.free-r.Free)
	current := revs == last.revs && drift <= r.Total/recountShare && time.Since(last.at) < h.opts.Sweep
	if current || node == nil {
		return last
	}
	now := stampOf(st, node)
	if now == last.stamp {
		return last
	}
	u, err := countUsage(st, id, node)
	if err != nil {
		return last // The node is stopping.
	}
	u.at, u.free, u.revs, u.stamp = time.Now(), r.Free, revs, now
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.usage[id] = u
	return u
}

// revisionsOf returns a sum that changes with any copyset that a node is in or joins.
func revisionsOf(st *catalog.State, id atoll.NodeID) (sum int64) {
	for _, set := range st.Copysets {
		_, joins := set.Incoming(id)
		if joins || slices.Contains(set.Nodes, id) {
			sum += set.Rev
		}
	}
	return sum
}

func countUsage(st *catalog.State, id atoll.NodeID, node Node) (u usage, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), countTime)
	defer cancel()
	sums := map[atoll.CopysetID]catalog.SetBytes{}
	for _, set := range incoming(st, id) {
		sums[set.ID] = catalog.SetBytes{ID: set.ID, Splits: len(set.Splits), Joining: true}
	}
	for after := (atoll.SegmentID{}); ; {
		page, err := node.List(ctx, after, countPage)
		if err != nil || len(page) == 0 {
			u.sets = largest(sums)
			return u, err
		}
		for _, c := range page {
			set := st.CopysetOf(c.Seg)
			if set.ID == 0 {
				continue
			}
			s := sums[set.ID]
			s.ID, s.Splits, s.Single = set.ID, len(set.Splits), s.Bytes == 0
			s.Bytes, s.Stray = s.Bytes+c.Size.Bytes(), !s.Joining && !slices.Contains(set.Nodes, id)
			sums[set.ID] = s
			if s.Stray {
				u.stray += c.Size.Bytes()
			}
		}
		after = page[len(page)-1].Seg
	}
}

// largest returns as many sets as a report takes: those that the node joins, and then the largest.
func largest(sums map[atoll.CopysetID]catalog.SetBytes) []catalog.SetBytes {
	out := slices.SortedFunc(maps.Values(sums), func(a, b catalog.SetBytes) int {
		switch {
		case a.Joining == b.Joining:
			return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.ID, b.ID))
		case a.Joining:
			return -1
		}
		return 1
	})
	return slices.Clip(out[:min(len(out), catalog.MaxReportedSets)])
}
