package medium

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// This file decides which segments are compressed, and when compressed data may become plain again (M12).

// ErrExpands is the ErrNoSpace of a compaction that would write more plain bytes than it frees, while space is short.
var ErrExpands = fmt.Errorf("the data would expand: %w", atoll.ErrNoSpace)

// compresses reports whether new coded segments are compressed. A restored catalog may have too low a level for that.
func compresses(p catalog.Policy, st *catalog.State) bool {
	return p.Compress && st.Cluster.Level >= catalog.LevelCompression
}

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

// wrongCode reports whether a coded segment lacks the policy's redundancy. A compressed one that has enough replicas
// may stay when compression is off.
func (r *routing) wrongCode(s *slot) bool {
	code := s.code()
	hasReplicas := s.isCompressed() && r.code.Data == 0 && code.Data == 1 && code.Parity+1 >= r.policy.Replicas
	return code.Data != 0 && code != r.code && !hasReplicas
}

// expands reports whether compacting a segment now would store its compressed blocks plain.
func (r *routing) expands(o atoll.Ordinal, s *slot) bool {
	return s.isCompressed() && !(r.compress && r.compactsCoded && r.belongsCoded(o, s))
}

// mayRewrite reports whether there is space for what compacting a segment would make of its compressed blocks.
func (r *routing) mayRewrite(o atoll.Ordinal, s *slot) bool {
	return !r.expands(o, s) || r.room.admits(s.needed(), s.space())
}

// admits reports whether a compaction may write and free so many blocks.
func (r Room) admits(written, freed atoll.BlockNo) bool {
	r.Free -= written.Bytes()
	return written < freed || r.pressure() < MoveBelow
}

// judge is Medium.judge, but counts the plain size of blocks that would expand.
func (r *routing) judge(o atoll.Ordinal, s *slot, usual atoll.BlockNo) (Victim, bool) {
	if r.expands(o, s) {
		return r.m.judgeBy(o, s, usual, min(s.needed(), s.space()))
	}
	return r.m.judge(o, s, usual)
}

// admitPlain returns ErrExpands unless there is space for the plain blocks of the compressed ones among some segments.
func (m *Medium) admitPlain(cargo ...*copier) error {
	var written, freed atoll.BlockNo
	for _, c := range cargo {
		if c.from.compressed != nil {
			written, freed = written+c.blocks(), freed+c.from.shape.Blocks()
		}
	}
	if written > 0 && !m.nodeRoom().admits(written, freed) {
		return fmt.Errorf("write %d blocks of medium %v to free %d: %w", written, m.id, freed, ErrExpands)
	}
	return nil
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
