package controller

import (
	"cmp"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// forecast says how large the copysets are, and how full the nodes will be after the moves under way.
// A report may be older than the last move or split, so it is read against the copysets as they are now.
type forecast struct {
	st    *catalog.State
	held  map[holding]catalog.SetBytes
	sizes map[atoll.CopysetID]catalog.SetBytes // Each entry is the largest that a present or recent member reports.
	stale map[atoll.CopysetID]int              // So many members have not counted the set since it was split.

	used   map[atoll.NodeID]int64 // These bytes remain after all moves and evictions.
	coming map[atoll.NodeID]int64 // These bytes have yet to be copied to the node.
	freest []catalog.Node         // These are the working nodes, the one with most free space first.
	mean   float64                // This is the use of the working nodes together.
}

type holding struct {
	node atoll.NodeID
	set  atoll.CopysetID
}

func newForecast(st *catalog.State) *forecast {
	f := &forecast{
		st: st, held: map[holding]catalog.SetBytes{}, sizes: map[atoll.CopysetID]catalog.SetBytes{}, stale: map[atoll.CopysetID]int{},
		used: map[atoll.NodeID]int64{}, coming: map[atoll.NodeID]int64{},
	}
	for _, id := range sortedNodes(st) {
		if readable(st.Nodes[id]) {
			f.addReport(st.Nodes[id])
		}
	}
	for _, set := range st.Copysets {
		f.boundUnlisted(set)
		for _, id := range set.Nodes {
			if f.held[holding{id, set.ID}].Joining {
				f.addMove(set, catalog.Move{New: id})
			}
		}
		for _, m := range set.Moves {
			f.addMove(set, m)
		}
	}
	var used, total int64
	for _, n := range f.freest {
		used, total = used+f.used[n.ID], total+n.Report.Total
	}
	f.mean = float64(used) / float64(max(total, 1))
	slices.SortStableFunc(f.freest, func(a, b catalog.Node) int { return cmp.Compare(b.Report.UserFree(), a.Report.UserFree()) })
	return f
}

func (f *forecast) addReport(n catalog.Node) {
	f.used[n.ID] = n.Report.Total - n.Report.Free - n.Report.Stray
	if n.State == catalog.NodeActive && !n.Report.ReadOnly {
		f.freest = append(f.freest, n)
	}
	for _, s := range n.Report.Sets {
		set := f.st.Copysets[s.ID]
		if s.Splits < len(set.Splits) {
			for _, part := range f.st.PartsOf(s.ID, s.Splits) {
				if slices.Contains(part.Nodes, n.ID) {
					f.stale[part.ID]++
				}
			}
			continue
		}
		f.held[holding{n.ID, s.ID}] = s
		_, joins := set.Incoming(n.ID)
		member := slices.Contains(set.Nodes, n.ID)
		if (member || !s.Stray) && s.Bytes > f.sizes[s.ID].Bytes {
			f.sizes[s.ID] = s
		}
		if !member && !joins && !s.Stray {
			f.used[n.ID] -= s.Bytes
		}
	}
}

// boundUnlisted gives a size to a set that its members' reports had no place for: that of their last and
// smallest entries. Such a set is not split, as nobody would report the parts either.
func (f *forecast) boundUnlisted(set catalog.Copyset) {
	var bound int64
	for _, id := range set.Nodes {
		list := f.st.Nodes[id].Report.Sets
		if !readable(f.st.Nodes[id]) {
			continue
		}
		if len(list) < catalog.MaxReportedSets || f.held[holding{id, set.ID}].ID != 0 {
			return
		}
		last := list[len(list)-1].Bytes
		bound = min(cmp.Or(bound, last), last)
	}
	f.sizes[set.ID] = catalog.SetBytes{ID: set.ID, Bytes: bound, Single: true}
}

// addMove counts a move as done.
func (f *forecast) addMove(set catalog.Copyset, m catalog.Move) {
	lacks, has := f.toCopy(set, m.New), f.held[holding{m.New, set.ID}]
	f.coming[m.New] += lacks
	f.used[m.New] += lacks
	if has.Stray {
		f.used[m.New] += has.Bytes
	}
	f.used[m.Old] -= f.held[holding{m.Old, set.ID}].Bytes
}

// counted reports whether a set's size is known. After a split that takes until a member's next report.
func (f *forecast) counted(set catalog.Copyset) bool {
	return f.stale[set.ID] == 0 || f.stale[set.ID] < readableMembers(f.st, set)
}

// toCopy returns how many bytes a node lacks to be a member of a set.
func (f *forecast) toCopy(set catalog.Copyset, to atoll.NodeID) int64 {
	return max(f.sizes[set.ID].Bytes-f.held[holding{to, set.ID}].Bytes, 0)
}

// use returns the part of a node that will be in use.
func (f *forecast) use(n catalog.Node) float64 {
	return float64(f.used[n.ID]) / float64(max(n.Report.Total, 1))
}

// spare returns how many more bytes moves may bring to a node. Replicas that wait for eviction still take space.
func (f *forecast) spare(n catalog.Node) int64 {
	return n.Report.UserFree() - f.coming[n.ID] - f.headroom(n)
}

// headroom returns the space above a node's reserve that moves leave for new writes: half as much again. It is
// less if the other nodes that a write needs have less, so that a nearly full cluster can replace a disk.
func (f *forecast) headroom(n catalog.Node) int64 {
	keep, others := atoll.ReservesFor(n.Report.Total).Users, defaultCopies-1
	for _, other := range f.freest[:min(len(f.freest), defaultCopies)] {
		if other.ID != n.ID && others > 0 {
			keep, others = min(keep, other.Report.UserFree()), others-1
		}
	}
	return max(keep, 0) / 2
}

// overfills reports whether a move no longer fits, because writes have taken the space.
func (f *forecast) overfills(set catalog.Copyset, to catalog.Node) bool {
	return f.held[holding{to.ID, set.ID}].Joining && f.toCopy(set, to.ID) > 0 && f.spare(to) < -f.headroom(to)/2
}
