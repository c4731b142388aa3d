package medium

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Room is what space there is for the next segments of a medium, in bytes of one copy.
// The first fields tell of the fullest node that these need if they get the nodes with
// most free space. For a medium with a disk class, only the nodes of that class count.
type Room struct {
	Total   int64 // of that node; 0 when no node has reported
	Free    int64 // for new segments, down to the reserve that users leave; below 0 inside it
	Open    int64 // what open segments of the hot lane have left
	Coming  int64 // what compacted and dropped segments give back when their grace times end
	Segment int64 // a segment

	// Capacity is what all nodes together hold with the medium's number of copies, and
	// Available how much of that is free. Available is Free when that is not above 0.
	Capacity, Available int64
	Copies              int

	// ColdCapacity and ColdAvailable are the same in bytes of data on the cold class, which the others leave out.
	ColdCapacity, ColdAvailable int64
}

// Room returns what space there is. It follows what this process writes and frees at
// once, and what others do within a second, sooner when space is short.
func (m *Medium) Room() Room {
	r := m.nodeRoom()
	if r.Total > 0 {
		r.Open, r.Coming = m.Unfilled(catalog.Hot), m.coming()
	}
	return r
}

// RefreshRoom returns when Room is as recent as it can be; half a second at most.
func (m *Medium) RefreshRoom(ctx context.Context) { m.opts.Nodes.RefreshSpace(ctx) }

// Pressure returns how full the cluster is for this medium, 0 to 1: used over
// total bytes of the node that Room tells of. At 0.95 (atoll.HighWaterPercent)
// there is no room for another segment. 0 when no node has reported.
func (m *Medium) Pressure() float64 { return m.nodeRoom().pressure() }

// coldPressure is Pressure for the cold class. It is 0 without one, or if that has too few nodes.
func (m *Medium) coldPressure() float64 {
	if m.Info().Policy.ColdClass == "" {
		return 0
	}
	p := m.policy()
	list, code := stream.SpaceOfClass(m.opts.Nodes.Space(), p.ColdClass), p.SealedCode()
	last := code.Data + code.Parity - 1
	if last < 0 || last >= len(list) {
		return 0
	}
	return Room{Total: list[last].Total, Free: list[last].Free, Segment: int64(p.Segment) * atoll.BlockSize}.pressure()
}

func (r Room) pressure() float64 {
	const mark = atoll.HighWaterPercent / 100.
	if r.Total == 0 {
		return 0
	}
	usable := r.Total - atoll.ReservesFor(r.Total).Users
	return min(max(mark*float64(usable-r.Free)/float64(usable-min(r.Segment, r.Total/4)), 0), 1)
}

// nodeRoom is the part of Room that the nodes tell.
func (m *Medium) nodeRoom() Room {
	policy := m.policy()
	r := Room{Segment: int64(policy.Segment) * atoll.BlockSize, Copies: max(policy.Replicas, 1)}
	all := m.opts.Nodes.Space()
	list := stream.SpaceFor(all, policy.Class, r.Copies)
	if len(list) == 0 {
		return r
	}
	r.Copies = min(r.Copies, len(list))
	r.Total, r.Free = list[r.Copies-1].Total, list[r.Copies-1].Free
	if r.Capacity, r.Available = holds(list, r.Copies); r.Free <= 0 {
		r.Available = r.Free
	}
	if code := policy.SealedCode(); policy.ColdClass != "" {
		total, free := holds(stream.SpaceOfClass(all, policy.ColdClass), code.Data+code.Parity)
		r.ColdCapacity, r.ColdAvailable = total*int64(code.Data), free*int64(code.Data)
	}
	return r
}

// holds returns how many bytes of users fit on some nodes in all and from now on, when each byte is on
// that many different ones.
func holds(list []stream.NodeSpace, copies int) (total, free int64) {
	sizes := make([]int64, len(list))
	for i, s := range list {
		sizes[i] = max(s.Free, 0)
	}
	free = catalog.Holds(sizes, copies)
	for i, s := range list {
		sizes[i] = s.Total - atoll.ReservesFor(s.Total).Users
	}
	return catalog.Holds(sizes, copies), free
}

// Unfilled returns how many bytes the open segments of a lane have left.
func (m *Medium) Unfilled(lane catalog.Lane) (left int64) {
	w := m.lanes[lane].w.Load()
	if w == nil {
		return 0
	}
	tail, _ := w.Tail()
	for _, u := range m.own.head().Unsealed {
		if u.Lane == lane && u.Seg.Ordinal >= tail.Ordinal {
			left += u.Size.Bytes()
			if u.Seg.Ordinal == tail.Ordinal {
				left -= min(tail.Block, u.Size).Bytes()
			}
		}
	}
	return left
}

// Filled returns what the segments take on disks, one copy, without what the open ones
// have left. Stats' Taken less Unfilled is no substitute: a segment may open between the two.
func (m *Medium) Filled() (sum int64) {
	var tails [len(m.lanes)]stream.Tail
	for lane := range tails {
		if w := m.lanes[lane].w.Load(); w != nil {
			tails[lane], _ = w.Tail()
		}
	}
	usual := m.usual()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		switch st, lane, _ := s.get(); {
		case st == stateGone, st == stateVirtual && s.removed:
		case st != stateOpen || lane == catalog.Shards || o < tails[lane].Ordinal: // Shards have no lane with a tail.
			sum += s.taken(usual).Bytes()
		case o == tails[lane].Ordinal:
			sum += tails[lane].Block.Bytes()
		}
	})
	return sum
}

// coming returns what segments take that nodes are about to remove. What a node
// did not remove when it was told to does not count.
func (m *Medium) coming() (sum int64) {
	usual := m.usual()
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for _, d := range m.mu.doomed {
		s := m.table.at(d.ordinal)
		if s == nil || d.failed || now.Sub(d.due) >= m.opts.Grace {
			continue
		}
		if st, _, _ := s.get(); st == stateDropped || st == stateVirtual && !s.removed {
			sum += s.taken(usual).Bytes()
		}
	}
	return sum
}
