package medium

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// This file decides which segments are compressed, and when compressed data may become plain again (M12).

// ErrExpands is the ErrNoSpace of a compaction that would take more raw space than it frees, while space is short.
var ErrExpands = fmt.Errorf("the data would expand: %w", atoll.ErrNoSpace)

// untried reports whether compression is yet to look at a segment. Like the other methods of routing, it needs Medium.mu.
func (r *routing) untried(o atoll.Ordinal, s *slot) bool {
	return r.compress && !s.isCompressed() && !s.incompressible && r.m.table.hasData(o)
}

// awaitsEncoding reports whether a segment is to be encoded or compressed even if it has no garbage.
func (r *routing) awaitsEncoding(o atoll.Ordinal, s *slot) bool {
	if s.code() == r.code {
		return r.untried(o, s)
	}
	return r.belongsCoded(o, s) && (r.takesShards || !s.isCompressed()) && r.mayRewrite(o, s)
}

// wrongCode reports whether a coded segment lacks the policy's redundancy. A compressed one that has the right number of replicas
// may stay when compression is off.
func (r *routing) wrongCode(s *slot) bool {
	code := s.code()
	hasReplicas := s.isCompressed() && r.code.Data == 0 && code.Data == 1 && code.Parity+1 == r.policy.Replicas
	return code.Data != 0 && code != r.code && !hasReplicas
}

// expands reports whether compacting a segment now would store its compressed blocks plain.
func (r *routing) expands(o atoll.Ordinal, s *slot) bool {
	return s.isCompressed() && !(r.recompresses && r.belongsCoded(o, s))
}

// form says how blocks are stored: each of so many nodes of a class holds 1/data of them.
type form struct {
	data, nodes int
	class       string
}

func (r *routing) asReplicas() form { return form{1, max(r.policy.Replicas, 1), r.policy.Class} }

func (r *routing) asShards() form {
	return form{r.code.Data, r.code.Data + r.code.Parity, r.policy.ShardClass()}
}

// perNode returns what some blocks take on each node.
func (f form) perNode(blocks atoll.BlockNo) int64 { return blocks.Bytes() / int64(f.data) }

// formOf returns the form that a segment has, without a class.
func (r *routing) formOf(o atoll.Ordinal, s *slot) form {
	if code := s.code(); code.Data != 0 {
		return form{data: code.Data, nodes: code.Data + code.Parity}
	}
	return form{data: 1, nodes: max(len(r.m.copysetOf(r.st, o, s).Nodes), 1)}
}

// rewrite returns the form in which compacting a segment now would store it, and about how many blocks that would write.
func (r *routing) rewrite(o atoll.Ordinal, s *slot) (form, atoll.BlockNo) {
	switch {
	case s.isCompressed() && !r.expands(o, s):
		return r.asShards(), s.neededSpace()
	case r.compactsCoded && r.encodes(o, s):
		return r.asShards(), s.needed()
	}
	return r.asReplicas(), s.needed()
}

// grows reports whether the live blocks of a segment may take more raw space after a compaction than before. That
// is of interest only where compression is or was on.
func (r *routing) grows(o atoll.Ordinal, s *slot) bool {
	if !r.compress || r.expands(o, s) {
		return s.isCompressed()
	}
	to, _ := r.rewrite(o, s)
	from := r.formOf(o, s)
	return to.nodes*from.data > from.nodes*to.data
}

// mayRewrite reports whether there is space for what compacting a segment would make of it.
func (r *routing) mayRewrite(o atoll.Ordinal, s *slot) bool {
	if !r.grows(o, s) {
		return true
	}
	to, blocks := r.rewrite(o, s)
	return r.admits(to, blocks, r.freed(o, s, to.class))
}

// freed returns the raw bytes that a segment takes on a class.
func (r *routing) freed(o atoll.Ordinal, s *slot, class string) int64 {
	return r.formOf(o, s).perNode(s.space()) * int64(r.st.CountInClass(r.m.copysetOf(r.st, o, s).Nodes, class))
}

// admits reports whether a compaction may write so many blocks in a form, if it frees so many raw bytes of that form's class.
func (r *routing) admits(to form, blocks atoll.BlockNo, freed int64) bool {
	if to.perNode(blocks)*int64(to.nodes) < freed {
		return true
	}
	list := stream.SpaceFor(r.space, to.class, to.nodes)
	if len(list) == 0 {
		return true
	}
	fullest := list[min(to.nodes, len(list))-1]
	return Room{Total: fullest.Total, Free: fullest.Free - to.perNode(blocks), Segment: r.segment}.pressure() < MoveBelow
}

// kept returns how much of a segment's space a compaction would take again.
func (r *routing) kept(o atoll.Ordinal, s *slot) atoll.BlockNo {
	if !s.isCompressed() || !r.grows(o, s) {
		return s.neededSpace()
	}
	to, blocks := r.rewrite(o, s)
	from := r.formOf(o, s)
	return atoll.BlockNo(min(int64(blocks)*int64(to.nodes*from.data)/int64(to.data*from.nodes), int64(s.space())))
}

// judge is Medium.judge, but counts what compressed blocks would take after the compaction.
func (r *routing) judge(o atoll.Ordinal, s *slot, usual atoll.BlockNo) (Victim, bool) {
	return r.m.judgeBy(o, s, usual, r.kept(o, s))
}

// freedBy returns the raw bytes that some cargo takes on a class. It takes Medium.mu itself.
func (r *routing) freedBy(cargo []*copier, class string) (sum int64) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	for _, c := range cargo {
		if o := c.from.seg.Ordinal; r.m.table.at(o) != nil {
			sum += r.freed(o, r.m.table.at(o), class)
		}
	}
	return sum
}

// admitCargo returns ErrExpands unless there is space to write so many blocks in place of some cargo. It takes Medium.mu itself.
func (r *routing) admitCargo(cargo []*copier, to form, blocks atoll.BlockNo) error {
	if freed := r.freedBy(cargo, to.class); blocks > 0 && !r.admits(to, blocks, freed) {
		return fmt.Errorf("write %d bytes of medium %v to each of %d nodes, to free %d in all: %w", to.perNode(blocks), r.m.id, to.nodes, freed, ErrExpands)
	}
	return nil
}

// admitMove returns ErrExpands unless there is space for replicas of the plain blocks of a compressed segment.
func (m *Medium) admitMove(c *copier) error {
	if c.from.compressed == nil {
		return nil
	}
	r := m.routing()
	return r.admitCargo([]*copier{c}, r.asReplicas(), c.blocks())
}

// admit decides about a segment that replaces compressed ones, once its shape is known. It returns ErrExpands if the
// data grows without space for that, and reports whether the segment takes less space than the cargo frees.
func (e *encoder) admit() (frees bool, err error) {
	if !e.recompresses() {
		return false, nil
	}
	r, to := e.m.routing(), form{e.code.Data, e.code.Data + e.code.Parity, e.class}
	if to.perNode(e.shape.Blocks())*int64(to.nodes) < r.freedBy(e.cargo, to.class) {
		return true, nil
	}
	wider := func(c *copier) bool { return to.nodes*c.from.shape.Data > c.from.shape.Shards()*to.data }
	if e.compressor != nil && !slices.ContainsFunc(e.cargo, wider) {
		return false, nil
	}
	return false, r.admitCargo(e.cargo, to, e.shape.Blocks())
}

// assess decides whether the data of a segment is worth compressing, and whether it stays where it is because it is not.
func (e *encoder) assess(ctx context.Context, c *copier) (worth, stays bool, err error) {
	if !e.compress || c.from.compressed != nil {
		return e.compress, false, nil
	}
	m, o := e.m, c.from.seg.Ordinal
	m.mu.Lock()
	s := m.table.at(o)
	tried, code := s != nil && s.incompressible, s.code()
	m.mu.Unlock()
	if tried || len(c.runs) == 0 && code.Data == 0 {
		return false, false, nil
	}
	if worth, err = c.compressible(ctx); err != nil {
		return false, false, err
	}
	return worth, !worth && (code == e.code || code.Data == 0 && e.optional), nil
}

// recompresses reports whether any of the cargo is compressed already.
func (e *encoder) recompresses() bool {
	return slices.ContainsFunc(e.cargo, func(c *copier) bool { return c.from.compressed != nil })
}

// noteIncompressible records durably that segments are not worth compressing.
func (m *Medium) noteIncompressible(ctx context.Context, list []atoll.Ordinal) error {
	if len(list) == 0 {
		return nil
	}
	m.mu.Lock()
	for _, o := range list {
		if s := m.table.at(o); s != nil {
			s.incompressible = true
			m.table.hasCompression.Store(true)
			m.table.touch(o)
		}
	}
	m.mu.Unlock()
	return m.writeManifest(ctx, nil)
}

// noteEmptied asks for another manifest if a drop has left one of its compressed targets without blocks. Only that manifest
// frees their space. The caller holds m.mu.
func (m *Medium) noteEmptied(targets []target) {
	for _, p := range targets {
		if s := m.table.at(p.ordinal); s != nil && s.isCompressed() && len(m.table.moved[p.ordinal]) == 0 {
			m.outdated.Store(true)
			m.kick(m.keeps)
		}
	}
}

// SkipCompression has Uncoded leave out a damaged segment until the medium is opened again, so that others get their turn.
func (m *Medium) SkipCompression(o atoll.Ordinal) { m.noteOnlyIndex(o) }

// Compression returns what compression has made of the medium's own data. Its cost is proportional to the number of segments.
func (m *Medium) Compression() (out catalog.CompressionSummary) {
	on := m.Info().Policy.Compress
	if !on && !m.table.hasCompression.Load() {
		return out
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		live := s.likely()
		if st == stateLive {
			live = min(live, s.length)
		} else if st != stateOpen || lane == catalog.Shards {
			return
		}
		switch {
		case s.isCompressed():
			out.Plain += live.Bytes()
			out.Stored += int64(s.code().Data) * s.shape().Length().Bytes()
		case !on:
		case s.incompressible:
			out.Skipped += live.Bytes()
		case m.table.hasData(o):
			out.Waiting += live.Bytes()
		}
	})
	return out
}
