package medium

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

func errNoBlock(id atoll.MediumID, o atoll.Ordinal, block atoll.BlockNo) error {
	return fmt.Errorf("find block %d of segment %d of medium %v: %w", block, o, id, atoll.ErrNotExist)
}

func (m *Medium) resolve(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo) (e extent, cipher crypt.Segment, err error) {
	if l := m.line.Load(); l != nil && o < l.base {
		return l.resolve(ctx, o, block)
	}
	s := m.table.at(o)
	if st, _, _ := s.get(); st == stateNone || st == stateGone {
		return e, cipher, errNoBlock(m.id, o, block)
	}
	cipher = crypt.Segment{Salt: s.getSalt(), Key: m.key.Load(), Ordinal: o}
	if cipher.Salt != 0 && cipher.Key == nil {
		return e, cipher, errNoMediumKey(m.id, o)
	}
	r, err := m.remapOf(ctx, o)
	if err != nil {
		return e, cipher, err
	}
	if r == nil {
		return extent{from: s.body(m.id, o), at: block, blocks: atoll.MaxSegmentBlocks}, cipher, nil
	}
	to, at, n, ok := r.find(block)
	s = m.table.at(to)
	if !ok || s == nil {
		return e, cipher, errNoBlock(m.id, o, block)
	}
	return extent{from: m.bodyOf(to, s), at: at, blocks: n}, cipher, nil
}

func (v *View) resolve(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo) (extent, crypt.Segment, error) {
	if v.line != nil && o < v.line.base {
		return v.line.resolve(ctx, o, block)
	}
	return v.from.resolve(ctx, o, block)
}

func (l *line) resolve(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo) (extent, crypt.Segment, error) {
	i := l.find(o)
	if i < 0 {
		return extent{}, crypt.Segment{}, fmt.Errorf("find segment %d: it belongs to no ancestor: %w", o, atoll.ErrNotExist)
	}
	return l.from[i].resolve(ctx, o, block)
}

func (f *foreign) resolve(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo) (e extent, cipher crypt.Segment, err error) {
	k, err := f.current(ctx)
	if err != nil {
		return e, cipher, err
	}
	seg, err := f.entry(ctx, k, o)
	if err != nil {
		return e, cipher, err
	}
	if seg.State != stateOpen && seg.State != stateLive && seg.State != stateVirtual {
		return e, cipher, errNoBlock(f.id, o, block)
	}
	if seg.Salt != 0 {
		if cipher, err = f.cipher(ctx, seg.Salt, o); err != nil {
			return e, cipher, err
		}
	}
	if seg.Remap.IsZero() {
		return extent{from: seg.body(f.id, o), at: block, blocks: atoll.MaxSegmentBlocks}, cipher, nil
	}
	r, err := f.remap(ctx, o, seg.Remap)
	if err != nil {
		return e, cipher, err
	}
	to, at, n, ok := r.find(block)
	if !ok {
		return e, cipher, errNoBlock(f.id, o, block)
	}
	if seg, err = f.entry(ctx, k, to); err != nil {
		return e, cipher, err
	}
	from, err := f.bodyOf(ctx, to, &seg)
	return extent{from: from, at: at, blocks: n}, cipher, err
}
