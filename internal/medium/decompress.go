package medium

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// This file reads compressed segments (M11).

// frameSpan bounds the bytes of one read of frames, so that it fits into a buffer of 1 MiB with its edges and scratch memory.
const frameSpan = 1<<20 - 4*atoll.BlockSize

// compressed is what reading a compressed segment needs beside its body.
type compressed struct {
	plain  atoll.BlockNo // The segment holds so many blocks.
	cipher crypt.Segment // The frames are encrypted with this.
	cache  *Cache
}

// origin is the place where a block was first written, with that segment's cipher.
type origin struct {
	cipher crypt.Segment
	block  atoll.BlockNo
}

// toggle decrypts blocks that are as they were first stored, or turns their plaintext into that again. The latter
// uses a counter a second time, but for the same contents (EN1).
func (o origin) toggle(p []byte) {
	if o.cipher.Salt != 0 {
		o.cipher.Decrypt(o.block, p, nil)
	}
}

// originOf returns the origin of one of the medium's own blocks. It returns ErrNotExist if the table has forgotten the salt.
func (m *Medium) originOf(o atoll.Ordinal, block atoll.BlockNo) (origin, error) {
	s := m.table.at(o)
	if s == nil {
		return origin{}, errNoBlock(m.id, o, block)
	}
	cipher := crypt.Segment{Key: m.key.Load(), Salt: s.getSalt(), Ordinal: o}
	if cipher.Salt != 0 && cipher.Key == nil {
		return origin{}, errNoMediumKey(m.id, o)
	}
	return origin{cipher, block}, nil
}

// bodyOf returns the body of a segment that blocks were moved to, for readMoved.
func (m *Medium) bodyOf(o atoll.Ordinal, s *slot) body {
	b := s.body(m.id, o)
	if b.shape.IsCoded() && s.isCompressed() {
		b.compressed = &compressed{s.length, crypt.Segment{Key: m.key.Load(), Salt: s.getSalt(), Ordinal: o}, m.opts.Cache}
	}
	return b
}

// bodyOf is like Medium.bodyOf.
func (f *foreign) bodyOf(ctx context.Context, o atoll.Ordinal, e *entry) (b body, err error) {
	b = e.body(f.id, o)
	if e.Stored == 0 {
		return b, nil
	}
	b.compressed = &compressed{plain: e.Length, cache: f.opts.Cache}
	if e.Salt != 0 {
		b.compressed.cipher, err = f.cipher(ctx, e.Salt, o)
	}
	return b, err
}

// wanted is a run of plain blocks to be read. They were also adjacent where they were first written, or not encrypted.
type wanted struct {
	at    atoll.BlockNo
	first origin
	dst   []byte
	sums  []uint32 // It may be nil.
}

// readMoved reads blocks from where a remap leads, as they were first stored. Only a compressed segment needs w.first.
func (b body) readMoved(ctx context.Context, nodes *stream.Nodes, w wanted) error {
	if b.compressed == nil {
		return b.readSums(ctx, nodes, w.at, w.dst, w.sums)
	}
	return b.decompress(ctx, nodes, []wanted{w})
}

// frameAt is where the frame of a wanted block lies, in bytes.
type frameAt struct {
	from, to int64
	dst      []byte
}

// decompress is readMoved for several runs of a compressed segment. Frames that lie close together share a read.
func (b body) decompress(ctx context.Context, nodes *stream.Nodes, list []wanted) error {
	frames, err := b.findFrames(ctx, nodes, list)
	for err == nil && len(frames) > 0 {
		n := 1
		for ; n < len(frames); n++ {
			gap := frames[n].from - frames[n-1].to
			if gap < 0 || gap > gatherGap*atoll.BlockSize || frames[n].to-frames[0].from > frameSpan {
				break
			}
		}
		err, frames = b.readFrames(ctx, nodes, frames[:n]), frames[n:]
	}
	if err != nil {
		return fmt.Errorf("read compressed segment %v: %w", b.seg, err)
	}
	for _, w := range list {
		w.first.toggle(w.dst)
		for i := range w.sums {
			w.sums[i] = segment.CRC(w.dst[i*atoll.BlockSize:][:atoll.BlockSize])
		}
	}
	return nil
}

func (b body) findFrames(ctx context.Context, nodes *stream.Nodes, list []wanted) (frames []frameAt, err error) {
	var page *lengthsPage
	for _, w := range list {
		for at, dst := w.at, w.dst; len(dst) > 0; at, dst = at+1, dst[atoll.BlockSize:] {
			if at >= b.compressed.plain {
				return nil, fmt.Errorf("block %d of %d: %w", at, b.compressed.plain, atoll.ErrNotExist)
			}
			if page == nil || page.number != at/pageFrames {
				if page, err = b.lengths(ctx, nodes, at/pageFrames); err != nil {
					return nil, err
				}
			}
			from, to := page.frame(int(at % pageFrames))
			frames = append(frames, frameAt{from, to, dst[:atoll.BlockSize]})
		}
	}
	return frames, nil
}

// lengths returns a page of lengths, from its second copy if the first is damaged.
func (b body) lengths(ctx context.Context, nodes *stream.Nodes, number atoll.BlockNo) (*lengthsPage, error) {
	c := b.compressed
	key := Ref{Ordinal: b.seg.Ordinal, Copyset: b.seg.Copyset, Block: number, Blocks: b.shape.Blocks(), CRC: uint32(c.plain)}
	return cached(c.cache, b.seg.Medium, key, func() (*lengthsPage, error) {
		page, err := b.readLengths(ctx, nodes, number, number)
		if Damaged(err) {
			return b.readLengths(ctx, nodes, number, b.shape.Blocks()-lengthPages(c.plain)+number)
		}
		return page, err
	})
}

func (b body) readLengths(ctx context.Context, nodes *stream.Nodes, number, at atoll.BlockNo) (*lengthsPage, error) {
	buf := host.Alloc(atoll.BlockSize)
	defer buf.Release()
	if err := b.read(ctx, nodes, at, buf.Bytes()); err != nil {
		return nil, err
	}
	g, err := parseLengthsPage(buf.Bytes())
	if err != nil {
		return nil, err
	}
	frames := min(b.compressed.plain-number*pageFrames, pageFrames)
	samePlace := g.medium == b.seg.Medium && g.ordinal == b.seg.Ordinal && g.number == number
	if !samePlace || len(g.lengths) != int(frames) || g.end > b.shape.Blocks().Bytes() {
		return nil, fmt.Errorf("page %d of lengths is page %d of %v-%d, with %d frames: %w", number, g.number, g.medium, g.ordinal, len(g.lengths), atoll.ErrCorrupt)
	}
	return g, nil
}

// readFrames decodes ascending frames with one read.
func (b body) readFrames(ctx context.Context, nodes *stream.Nodes, frames []frameAt) error {
	first := atoll.BlockNo(frames[0].from / atoll.BlockSize)
	size := int((blocksFor(frames[len(frames)-1].to) - first).Bytes())
	buf := host.Alloc(size + decodeSpace)
	defer buf.Release()
	p, scratch := buf.Bytes()[:size], buf.Bytes()[size:]
	if err := b.read(ctx, nodes, first, p); err != nil {
		return err
	}
	cipher := b.compressed.cipher
	if cipher.Salt != 0 && cipher.Key == nil {
		return errNoMediumKey(b.seg.Medium, b.seg.Ordinal)
	}
	origin{cipher, first}.toggle(p)
	codec := b.compressed.cache.codec()
	for _, f := range frames {
		block, err := codec.decode(p[f.from-first.Bytes():f.to-first.Bytes()], scratch)
		if err != nil {
			return fmt.Errorf("frame at byte %d: %w", f.from, err)
		}
		copy(f.dst, block)
	}
	return nil
}

// blocksFor returns how many blocks hold so many bytes.
func blocksFor(bytes int64) atoll.BlockNo {
	return atoll.BlockNo((bytes + atoll.BlockSize - 1) / atoll.BlockSize)
}
