package medium

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Check compares manifest, table and head with one another and with what nodes
// say they hold, reads the roots of all versions, looks whether what compaction
// moved is where it should be and what clones need is there, and returns all
// that does not fit, as ErrCorrupt. It reads no data blocks. A node that does not
// answer is an error, but no contradiction.
func (m *Medium) Check(ctx context.Context) error { return m.checkAll(ctx, false) }

// CheckAfterRepair is Check for a caller that has just repaired the replicas, and so knows better than the nodes' marks
// which of them stay damaged.
func (m *Medium) CheckAfterRepair(ctx context.Context) error { return m.checkAll(ctx, true) }

func (m *Medium) checkAll(ctx context.Context, ignoreMarks bool) error {
	if err := m.check(); err != nil {
		return err
	}
	progress.From(ctx).Step("checking segments", "", 0)
	known := m.mendable() // before the nodes are asked: what is sealed later they may have answered without
	earlier := m.opts.Nodes.State()
	copies, err := m.opts.Nodes.List(ctx, m.id)
	var bad []error
	if err != nil {
		bad = append(bad, fmt.Errorf("list replicas: %w", err))
	}
	m.mu.Lock()
	ref, man := m.mu.ref, m.mu.man
	m.mu.Unlock()
	if !ref.IsZero() {
		if _, err := m.readOwn(ctx, ref); err != nil {
			bad = append(bad, fmt.Errorf("read manifest: %w", err))
		}
	}
	if man.Mark.Ordinal > m.own.head().Next {
		bad = append(bad, fmt.Errorf("mark at segment %d, next is %d: %w", man.Mark.Ordinal, m.own.head().Next, atoll.ErrCorrupt))
	}
	if err == nil {
		bad = append(bad, m.excuseFailedDisks(ctx, copies)...)
		for i := range copies {
			copies[i].Damaged = copies[i].Damaged && !ignoreMarks
		}
		bad = append(bad, m.checkCopies(known, earlier, copies)...)
	}
	bad = append(bad, m.checkVersions(ctx)...)
	bad = append(bad, m.checkMoved()...)
	bad = append(bad, m.checkRemaps(ctx)...)
	if err := errors.Join(bad...); err != nil {
		return fmt.Errorf("check medium %v: %w", m.id, err)
	}
	return nil
}

// EachLive calls fn with the count of each segment that LiveBlocks knows.
func (m *Medium) EachLive(fn func(o atoll.Ordinal, blocks int)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.table.each(func(o atoll.Ordinal, s *slot) {
		if st, _, _ := s.get(); st == stateOpen || st == stateLive || st == stateVirtual {
			fn(o, int(s.live.Load()))
		}
	})
}

// KeepReadable keeps the blocks that are live in some segments readable after they die, until release is called.
// Only a compaction that has already chosen its segments can still drop them.
func (m *Medium) KeepReadable(list []atoll.Ordinal) (release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var held []*slot
	hold := func(o atoll.Ordinal) bool {
		s := m.table.at(o)
		if s != nil {
			s.hold.Add(1)
			held = append(held, s)
		}
		return s != nil
	}
	for _, o := range list {
		if hold(o) {
			for _, to := range m.table.targets(o) {
				hold(to.ordinal)
			}
		}
	}
	return func() {
		for _, s := range held {
			s.hold.Add(-1)
		}
	}
}

// excuseFailedDisks clears the marks of damage that failed disks have set, and returns an error for each such disk.
func (m *Medium) excuseFailedDisks(ctx context.Context, copies []stream.Copy) (errs []error) {
	failed := map[atoll.NodeID]bool{}
	for i, c := range copies {
		_, asked := failed[c.Node]
		if c.Damaged && !asked {
			failed[c.Node] = m.opts.Nodes.DiskHasFailed(ctx, c.Node)
			if failed[c.Node] {
				errs = append(errs, fmt.Errorf("the disk of node %v has failed or does not answer: %w", c.Node, atoll.ErrUnavailable))
			}
		}
		copies[i].Damaged = c.Damaged && !failed[c.Node]
	}
	return errs
}

// RepairMarked is Mend for the segments of which a node has marked its replica as damaged. A replica can join its copyset,
// or be damaged, after Mend has passed it.
func (m *Medium) RepairMarked(ctx context.Context) (stream.Mended, []error) {
	copies, _ := m.opts.Nodes.List(ctx, m.id) // Check reports the nodes that do not answer.
	marked := map[atoll.SegmentID]bool{}
	for _, c := range copies {
		if c.Damaged {
			marked[c.Seg] = true
		}
	}
	if len(marked) == 0 {
		return stream.Mended{}, nil
	}
	return m.repairSegments(ctx, slices.DeleteFunc(m.mendable(), func(s catalog.Sealed) bool { return !marked[s.Seg] }))
}

// Mend reads every copy of every segment where it lies, repairs what is damaged
// from a good copy, and makes missing and unverified copies whole. The errors name what is not
// whole afterwards, as ErrCorrupt. The nodes that could not be asked, and lost replicas that
// the others can give back later, are errors of other kinds. Writes go on meanwhile.
func (m *Medium) Mend(ctx context.Context) (stream.Mended, []error) {
	return m.repairSegments(ctx, m.mendable())
}

// repairSegments is Mend for some segments.
func (m *Medium) repairSegments(ctx context.Context, list []catalog.Sealed) (sum stream.Mended, bad []error) {
	silent, meter := map[atoll.NodeID][]*stream.NotMended{}, progress.From(ctx)
	meter.Step("verifying replicas", progress.Segments, int64(len(list)))
	for _, s := range list {
		if err := m.check(); err != nil {
			return sum, append(bad, err)
		}
		if err := ctx.Err(); err != nil {
			return sum, append(bad, fmt.Errorf("repair medium %v: %w", m.id, timeout(err)))
		}
		got, errs := m.mend(ctx, s)
		unverified := m.completeForCheck(ctx, s)
		if s.Length == 0 && len(errs) > 0 { // if it was sealed meanwhile, what lies beyond its end does not count
			now := m.mendable()
			if i := slices.IndexFunc(now, func(e catalog.Sealed) bool { return e.Seg == s.Seg && e.Length > 0 }); i >= 0 {
				s, got = now[i], stream.Mended{Damaged: got.Repaired, Repaired: got.Repaired}
				sum.Add(got)
				got, errs = m.mend(ctx, s)
			}
		}
		meter.Add(progress.Segments, 1)
		if st, _, _ := m.table.at(s.Seg.Ordinal).get(); st == stateDropped || st == stateGone || st == stateVirtual {
			sum.Add(stream.Mended{Damaged: got.Repaired, Repaired: got.Repaired})
			continue // reclaimed meanwhile, so its replicas may be missing
		}
		sum.Add(got)
		for _, one := range unverified {
			silent[one.Node] = append(silent[one.Node], one)
		}
		for _, err := range errs {
			if one := (*stream.NotMended)(nil); errors.As(err, &one) && !errors.Is(err, atoll.ErrCorrupt) {
				silent[one.Node] = append(silent[one.Node], one)
				continue
			} else if one != nil && one.Gone {
				m.doubt(s, one.Node)
				if m.repairable(s, len(errs)) {
					err = fmt.Errorf("a damaged replica awaits repair from the others (%v): %w", err, atoll.ErrUnavailable)
				}
			}
			if errors.Is(err, atoll.ErrCorrupt) && m.awaitsSource(ctx, s, errs) {
				err = fmt.Errorf("a damaged replica awaits repair from one that could not be read (%v): %w", err, atoll.ErrUnavailable)
			}
			if errors.Is(err, atoll.ErrCorrupt) {
				meter.Found(err.Error())
			}
			bad = append(bad, err)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(silent)) {
		bad = append(bad, fmt.Errorf("node %v: %d replicas not read, the first: %w", id, len(silent[id]), silent[id][0].Err))
	}
	return sum, bad
}

// completeForCheck completes the unverified replicas of a segment, which reads them back. It returns those that stay
// unverified, unless their nodes are removed.
func (m *Medium) completeForCheck(ctx context.Context, s catalog.Sealed) (left []*stream.NotMended) {
	if len(s.Unverified) == 0 || s.Length == 0 {
		return nil
	}
	if st, _, _ := m.table.at(s.Seg.Ordinal).get(); st != stateLive {
		return nil
	}
	still, cause := m.complete(ctx, s)
	if outdated, _ := m.recordCompleted(ctx, s, still, cause); outdated { // After an error the sweep records it.
		m.outdated.Store(true)
		m.kick(m.keeps)
	}
	for _, id := range still {
		if m.opts.Nodes.State().Nodes[id].State != catalog.NodeRemoved {
			err := fmt.Errorf("a replica awaits repair (%v): %w", cause, atoll.ErrUnavailable)
			left = append(left, &stream.NotMended{Node: id, Seg: s.Seg, Err: err})
		}
	}
	return left
}

// awaitsSource reports whether some nodes of a segment do not answer, and whether the segment can be repaired if they return
// with whole replicas or shards. An unverified replica may be whole too. Removed nodes do not return.
func (m *Medium) awaitsSource(ctx context.Context, s catalog.Sealed, errs []error) bool {
	down := 0
	count := func(id atoll.NodeID, err error) {
		silent := !errors.Is(err, atoll.ErrCorrupt) && (errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrTimeout))
		if silent && m.opts.Nodes.State().Nodes[id].State != catalog.NodeRemoved {
			down++
		}
	}
	for _, err := range errs {
		if one, ok := errors.AsType[*stream.NotMended](err); ok {
			count(one.Node, err)
		}
	}
	for _, id := range s.Unverified { // The repair has not asked these nodes.
		node, err := m.opts.Nodes.Node(id)
		if err == nil {
			_, err = node.Stat(ctx)
		}
		count(id, err)
	}
	return down > 0 && m.repairable(s, len(errs)-down)
}

// repairable reports whether enough replicas or shards of a segment were read whole, if so many were not.
func (m *Medium) repairable(s catalog.Sealed, failed int) bool {
	members, err := m.opts.Nodes.Members(s.Seg)
	return err == nil && len(members)-len(s.Unverified)-failed >= max(1, m.table.at(s.Seg.Ordinal).code().Data)
}

// mend reads every copy, or shard, of a segment and repairs it.
func (m *Medium) mend(ctx context.Context, s catalog.Sealed) (stream.Mended, []error) {
	if shape := m.table.at(s.Seg.Ordinal).shape(); shape.IsCoded() {
		return m.opts.Nodes.MendCoded(ctx, stream.Coded{Seg: s.Seg, Shape: shape, Unverified: s.Unverified}, m.epoch)
	}
	return m.opts.Nodes.Mend(ctx, s, m.epoch)
}

// doubt notes that a node's copy of a sealed segment is not known to be whole,
// so that it is completed, by the next owner if this one cannot.
func (m *Medium) doubt(s catalog.Sealed, id atoll.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.table.chunkOf(s.Seg.Ordinal)
	if c == nil || s.Length == 0 {
		return
	}
	r := m.table.rare[s.Seg.Ordinal]
	if r == nil {
		r = &rare{}
		m.table.rare[s.Seg.Ordinal] = r
	}
	if !slices.Contains(r.unverified, id) && len(r.unverified) < atoll.MaxCopies { // more do not help
		r.unverified = append(slices.Clone(r.unverified), id)
		m.table.touch(s.Seg.Ordinal)
	}
}

// mendable lists the segments that hold data.
func (m *Medium) mendable() (list []catalog.Sealed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, copyset := s.get()
		if st != stateLive && (st != stateOpen || lane == catalog.Shards) {
			return
		}
		e := catalog.Sealed{Seg: atoll.SegmentID{Medium: m.id, Ordinal: o, Copyset: copyset}, Lane: lane}
		if st == stateLive {
			e.Length = s.length
		}
		if r := m.table.rare[o]; r != nil {
			e.Unverified = slices.Clone(r.unverified)
		}
		list = append(list, e)
	})
	return list
}

// checkCopies looks for every copy of those sealed segments that were known
// before the copies were listed, on the nodes that were members then too.
func (m *Medium) checkCopies(known []catalog.Sealed, earlier *catalog.State, copies []stream.Copy) (bad []error) {
	before := map[atoll.Ordinal]catalog.Sealed{}
	cluster := m.opts.Nodes.State()
	var reverted atoll.NodeID
	for _, s := range known {
		members := cluster.CopysetOf(s.Seg).Nodes
		removed := slices.DeleteFunc(slices.Clone(members), func(id atoll.NodeID) bool { return cluster.Nodes[id].State != catalog.NodeRemoved })
		if len(removed) > 0 && len(members)-len(removed) >= max(1, m.table.at(s.Seg.Ordinal).code().Data) { // repair replaces them
			s.Unverified = append(s.Unverified, removed...)
		}
		for _, id := range members {
			if cluster.Nodes[id].Counter.Reverted && !slices.Contains(s.Unverified, id) && len(members) > 1 {
				s.Unverified, reverted = append(s.Unverified, id), id
			}
		}
		if s.Length > 0 {
			before[s.Seg.Ordinal] = s
		}
	}
	if reverted != 0 {
		bad = append(bad, fmt.Errorf("node %v went back in time and is not refilled yet: %w", reverted, atoll.ErrUnavailable))
	}
	held := map[atoll.SegmentID][]stream.Copy{}
	for _, c := range copies {
		held[c.Seg] = append(held[c.Seg], c)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, _, copyset := s.get()
		live := s.live.Load()
		if st == stateLive && (live < 0 || atoll.BlockNo(live) >= s.length) || st == stateDropped && live != 0 {
			bad = append(bad, fmt.Errorf("segment %d of length %d has %d live blocks: %w", o, s.length, live, atoll.ErrCorrupt))
		}
		seg := atoll.SegmentID{Medium: m.id, Ordinal: o, Copyset: copyset}
		if was, ok := before[o]; ok && st == stateLive && was.Seg == seg {
			bad = append(bad, m.checkSegment(was, earlier.CopysetOf(seg).Nodes, held[seg])...)
		}
	})
	return bad
}

func (m *Medium) checkSegment(s catalog.Sealed, earlier []atoll.NodeID, held []stream.Copy) (bad []error) {
	seg, length := s.Seg, s.Length
	if shape := m.table.at(seg.Ordinal).shape(); shape.IsCoded() {
		length = shape.Length()
	}
	members, err := m.opts.Nodes.Members(seg)
	if err != nil {
		return []error{fmt.Errorf("segment %v: %w", seg, err)}
	}
	for _, id := range members {
		if slices.Contains(s.Unverified, id) || !slices.Contains(earlier, id) {
			continue
		}
		i := slices.IndexFunc(held, func(c stream.Copy) bool { return c.Node == id })
		switch {
		case i < 0:
			bad = append(bad, fmt.Errorf("segment %v: node %v has no copy: %w", seg, id, atoll.ErrCorrupt))
		case held[i].Damaged:
			bad = append(bad, fmt.Errorf("segment %v: copy on node %v is damaged: %w", seg, id, atoll.ErrCorrupt))
		case held[i].Length < length || held[i].Sealed && held[i].Length != length:
			bad = append(bad, fmt.Errorf("segment %v: copy on node %v has %d of %d blocks: %w", seg, id, held[i].Length, length, atoll.ErrCorrupt))
		}
	}
	return bad
}

// checkVersions reads the roots of all versions, and looks whether every version
// that a clone began as is there.
func (m *Medium) checkVersions(ctx context.Context) (bad []error) {
	s := m.State()
	if err := s.check(); err != nil {
		bad = append(bad, err)
	}
	for i := range s.Versions {
		_, err := m.ReadRoot(ctx, s.Versions[i].Number)
		progress.From(ctx).Add(progress.Records, 1)
		if now := m.SharedState(); err != nil && now.Find(s.Versions[i].Number) != nil {
			bad = append(bad, err)
		}
	}
	for _, p := range m.unmet(ctx, &bad) {
		bad = append(bad, fmt.Errorf("clone %v began as version %d, which is not there: %w", p.Clone, p.Version, atoll.ErrCorrupt))
	}
	return bad
}

// unmet returns the pins of clones for which there is no version. Since clones
// come and go meanwhile it looks twice.
func (m *Medium) unmet(ctx context.Context, bad *[]error) (left []catalog.Pin) {
	for try := range 2 {
		pins, err := m.opts.Catalog.Pins(ctx, m.id)
		if err != nil {
			*bad = append(*bad, err)
			return nil
		}
		s := m.State()
		pins = slices.DeleteFunc(pins, func(p catalog.Pin) bool {
			return p.Clone == 0 || s.Find(p.Version) != nil || try > 0 && !slices.Contains(left, p)
		})
		if left = pins; len(left) == 0 {
			return nil
		}
	}
	return left
}

// checkMoved counts what keeps segments.
func (m *Medium) checkMoved() (bad []error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	own := map[atoll.Ordinal]int32{}
	note := func(r Ref) {
		if !r.IsZero() {
			own[r.Ordinal] += int32(r.Blocks)
		}
	}
	note(m.mu.ref)
	note(m.mu.man.RootRef)
	for _, g := range m.mu.man.Pages {
		note(g.Ref)
	}
	for i := range m.mu.man.Versions {
		note(m.mu.man.Versions[i].Root)
	}
	for _, c := range *m.table.chunks.Load() {
		if c != nil {
			note(c.ref)
		}
	}
	for _, d := range m.mu.man.Deltas {
		note(d.Ref)
	}
	moved := map[atoll.Ordinal]int{}
	m.table.each(func(o atoll.Ordinal, s *slot) {
		st, _, _ := s.get()
		if s.remapAt.IsZero() != (st != stateVirtual) {
			bad = append(bad, fmt.Errorf("segment %d in state %d, with a remap: %t: %w", o, st, !s.remapAt.IsZero(), atoll.ErrCorrupt))
		}
		note(s.remapAt)
		for _, to := range m.table.targets(o) {
			moved[to.ordinal]++
		}
	})
	m.table.each(func(o atoll.Ordinal, s *slot) {
		if s.own != own[o] || len(m.table.moved[o]) != moved[o] {
			bad = append(bad, fmt.Errorf("segment %d: %d blocks of the manifest counted, %d there; blocks of %d segments counted, of %d there: %w",
				o, s.own, own[o], len(m.table.moved[o]), moved[o], atoll.ErrCorrupt))
		}
	})
	return bad
}

// checkRemaps compares the stored remaps with the table.
func (m *Medium) checkRemaps(ctx context.Context) (bad []error) {
	err := m.readAllRemaps(ctx, func(o atoll.Ordinal, r *remap, damage error) {
		progress.From(ctx).Add(progress.Records, 1)
		if damage != nil {
			bad = append(bad, damage)
		} else {
			bad = append(bad, m.checkRemap(o, r)...)
		}
	})
	if err != nil {
		bad = append(bad, err)
	}
	return bad
}

// checkRemap looks whether the places that a remap names can be.
func (m *Medium) checkRemap(o atoll.Ordinal, r *remap) (bad []error) {
	if listed := m.table.targets(o); !slices.Equal(listed, r.targets) {
		bad = append(bad, fmt.Errorf("the blocks of segment %d are in %v, but counted in %v: %w", o, r.targets, listed, atoll.ErrCorrupt))
	}
	for _, v := range r.runs {
		s := m.table.at(v.Ordinal)
		if s == nil {
			bad = append(bad, fmt.Errorf("segment %d moved to segment %d, which is not there: %w", o, v.Ordinal, atoll.ErrCorrupt))
			continue
		}
		if st, _, _ := s.get(); st != stateOpen && (st != stateLive || v.Block+v.Blocks > s.length) {
			bad = append(bad, fmt.Errorf("segment %d moved to %d blocks at %d:%d, which is in state %d and has %d: %w",
				o, v.Blocks, v.Ordinal, v.Block, st, s.length, atoll.ErrCorrupt))
		}
	}
	return bad
}
