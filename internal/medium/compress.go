package medium

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// This file writes compressed segments. The shards' shape follows from the frames' size, so everything is compressed
// before anything is written. The frames wait in memory as far as the budget allows; the others are made a second time.

const (
	// groupBlocks is how many blocks are read and compressed at once.
	groupBlocks = 256
	// groupMemory is what compressing one group needs: its blocks, its frames, and the buffer of a read.
	groupMemory = 3 * groupBlocks * atoll.BlockSize

	// A sample has sampleSpots runs of sampleBlocks blocks.
	sampleSpots  = 32
	sampleBlocks = 4
	// MinSaving is the part of a sample that compression must save.
	MinSaving = 1.0 / 8
)

// CompressedSize returns how many bytes a block would take in a compressed segment.
func (m *Medium) CompressedSize(block []byte) int {
	const lengthBytes = 2 * 2 // The pages of lengths are stored twice.
	return len(m.opts.Cache.codec().appendFrame(make([]byte, 0, decodeSpace), block)) + lengthBytes
}

// SpreadSample returns n of the numbers below total, or all of them if there are no more. They ascend, and are spread
// evenly but without a period that the data could share.
func SpreadSample(total, n int) []int {
	list := make([]int, min(n, total))
	for i := range list {
		from, to := i*total/len(list), (i+1)*total/len(list)
		list[i] = from + int(uint32(i+1)*0x9e3779b1>>8)%(to-from)
	}
	return list
}

// compressible reports whether a sample of the runs shrinks enough.
func (c *copier) compressible(ctx context.Context) (bool, error) {
	all, total := slices.Concat(c.pieces...), 0
	for _, p := range all {
		total += int(p.blocks)
	}
	var sample []piece
	blocks, before := 0, 0 // The pieces that were taken off all have before blocks.
	for _, spot := range SpreadSample((total+sampleBlocks-1)/sampleBlocks, sampleSpots) {
		for at := spot * sampleBlocks; at < min((spot+1)*sampleBlocks, total); at++ {
			for at >= before+int(all[0].blocks) {
				before, all = before+int(all[0].blocks), all[1:]
			}
			sample, blocks = append(sample, all[0].part(atoll.BlockNo(at-before), 1)), blocks+1
		}
	}
	buf := host.Alloc(blocks * atoll.BlockSize)
	defer buf.Release()
	if err := c.readPlaintext(ctx, sample, buf.Bytes()); err != nil {
		return false, fmt.Errorf("sample segment %v: %w", c.from.seg, err)
	}
	size := 0
	for block := range slices.Chunk(buf.Bytes(), atoll.BlockSize) {
		size += c.m.CompressedSize(block)
	}
	return blocks > 0 && float64(size) <= (1-MinSaving)*float64(blocks*atoll.BlockSize), nil
}

// readPlaintext is read, and decrypts the blocks.
func (c *copier) readPlaintext(ctx context.Context, pieces []piece, dst []byte) error {
	list, err := c.m.wantedOf(pieces, dst)
	if err == nil {
		err = c.read(ctx, pieces, dst)
	}
	if err != nil {
		return err
	}
	for _, w := range list {
		w.first.toggle(w.dst)
	}
	return nil
}

// wantedOf gives each piece its origin and its part of dst. It returns ErrInvalid if one has been dropped meanwhile.
func (m *Medium) wantedOf(pieces []piece, dst []byte) ([]wanted, error) {
	list := make([]wanted, len(pieces))
	for i, p := range pieces {
		first, err := m.originOf(p.of, p.block)
		if Damaged(err) {
			err = fmt.Errorf("segment %d was dropped meanwhile: %w", p.of, atoll.ErrInvalid)
		}
		if err != nil {
			return nil, err
		}
		list[i], dst = wanted{at: p.at, first: first, dst: dst[:p.blocks.Bytes()]}, dst[p.blocks.Bytes():]
	}
	return list, nil
}

// compressor makes the contents of one compressed segment.
type compressor struct {
	e       *encoder
	memory  budget.Claim
	salt    crypt.Salt
	lengths []uint16 // Each plain block has one.
	groups  []frameGroup
	size    int64  // All frames together have so many bytes.
	pages   []byte // These are the encoded pages of lengths.
}

// frameGroup is the frames of groupBlocks blocks.
type frameGroup struct {
	start, end int64 // These count from the first frame of the segment.
	sum        uint32
	frames     []byte // It is nil if there was no memory to keep them.
}

// compress makes all frames, and gives the encoder its shape. The caller releases c.memory.
func (c *compressor) compress(ctx context.Context) error {
	e := c.e
	working := int64(e.code.Data) * groupMemory  // Each data shard may make a group again.
	if e.background == nil || e.recompresses() { // It frees space, so it must not wait for new work.
		c.memory.Set(working)
	} else if err := c.memory.Wait(e.background, working); err != nil {
		return fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
	}
	c.salt = e.m.newSalt() // The key is older than every salt of the cargo.
	for first := atoll.BlockNo(0); first < e.blocks; first += groupBlocks {
		err := c.withFrames(ctx, first, func(frames []byte, lengths []uint16) error {
			g := frameGroup{start: c.size, end: c.size + int64(len(frames)), sum: segment.CRC(frames)}
			if c.memory.TryWithin(c.memory.Held() + int64(len(frames))) {
				g.frames = bytes.Clone(frames)
			}
			c.groups, c.lengths, c.size = append(c.groups, g), append(c.lengths, lengths...), g.end
			return nil
		})
		if err != nil {
			return err
		}
	}
	e.total = c.firstFrame() + blocksFor(c.size) + lengthPages(e.blocks)
	e.shape = segment.ShapeFor(e.code.Data, e.code.Parity, e.total)
	return e.shape.Check()
}

// firstFrame returns the block at which the frames begin.
func (c *compressor) firstFrame() atoll.BlockNo {
	return lengthPages(c.e.blocks) + indexBlocks(len(c.e.runs))
}

// withFrames compresses the group that begins at a plain block, decodes each frame to compare it, and lends the result to fn.
func (c *compressor) withFrames(ctx context.Context, first atoll.BlockNo, fn func(frames []byte, lengths []uint16) error) error {
	size := int(min(c.e.blocks-first, groupBlocks).Bytes())
	plain, out := host.Alloc(size), host.Alloc(size)
	defer plain.Release()
	defer out.Release()
	if err := c.e.readCargo(ctx, first, plain.Bytes(), (*copier).readPlaintext); err != nil {
		return err
	}
	codec, frames, lengths := c.e.m.opts.Cache.codec(), out.Bytes()[:0], make([]uint16, 0, groupBlocks)
	frame, scratch := make([]byte, 0, decodeSpace), make([]byte, decodeSpace)
	for block := range slices.Chunk(plain.Bytes(), atoll.BlockSize) {
		frame = codec.appendFrame(frame[:0], block)
		if back, err := codec.decode(frame, scratch); err != nil || !bytes.Equal(back, block) {
			return fmt.Errorf("block %d does not decompress to itself: %w", int(first)+len(lengths), atoll.ErrCorrupt)
		}
		frames, lengths = append(frames, frame...), append(lengths, uint16(len(frame)))
	}
	return fn(frames, lengths)
}

// encodePages makes the pages of lengths, once the segment has its name.
func (c *compressor) encodePages() {
	offset, number := c.firstFrame().Bytes(), atoll.BlockNo(0)
	for lengths := range slices.Chunk(c.lengths, pageFrames) {
		page := newLengthsPage(c.e.m.id, c.e.seg.Ordinal, number, offset, lengths)
		c.pages, offset, number = append(c.pages, page.encode()...), page.end, number+1
	}
}

// read fills dst with blocks of the segment as its shards hold them. It is called once for each block (EN1).
func (c *compressor) read(ctx context.Context, b atoll.BlockNo, dst []byte) error {
	clear(dst)
	at, pages := b.Bytes(), int64(len(c.pages))
	copyOverlap(dst, at, c.pages, 0)
	copyOverlap(dst, at, c.e.index, pages)
	copyOverlap(dst, at, c.pages, c.e.shape.Blocks().Bytes()-pages)
	base := c.firstFrame()
	from, to := max(b, base), min(b+blocksFor(int64(len(dst))), base+blocksFor(c.size))
	if from >= to {
		return nil
	}
	dst = dst[(from - b).Bytes():(to - b).Bytes()]
	if err := c.copyFrames(ctx, (from - base).Bytes(), dst); err != nil {
		return err
	}
	if c.salt != 0 {
		c.cipher().Encrypter(from).XORKeyStream(dst, dst)
	}
	return nil
}

func (c *compressor) cipher() crypt.Segment {
	return crypt.Segment{Key: c.e.m.key.Load(), Salt: c.salt, Ordinal: c.e.seg.Ordinal}
}

// copyFrames fills dst with the frames' bytes from an offset on.
func (c *compressor) copyFrames(ctx context.Context, at int64, dst []byte) error {
	i := sort.Search(len(c.groups), func(i int) bool { return c.groups[i].end > at })
	for ; i < len(c.groups) && c.groups[i].start < at+int64(len(dst)); i++ {
		g := &c.groups[i]
		if g.frames != nil {
			if err := qos.Pace(ctx, copyOverlap(dst, at, g.frames, g.start)); err != nil {
				return err
			}
			continue
		}
		first := i * groupBlocks
		err := c.withFrames(ctx, atoll.BlockNo(first), func(frames []byte, lengths []uint16) error {
			if segment.CRC(frames) != g.sum || !slices.Equal(lengths, c.lengths[first:][:len(lengths)]) {
				return fmt.Errorf("the blocks from %d on have compressed differently the second time: %w", first, atoll.ErrCorrupt)
			}
			copyOverlap(dst, at, frames, g.start)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// copyOverlap copies the bytes that two slices at the given offsets have in common, and returns their number.
func copyOverlap(dst []byte, dstAt int64, src []byte, srcAt int64) int {
	from := max(dstAt, srcAt)
	if from-dstAt >= int64(len(dst)) || from-srcAt >= int64(len(src)) {
		return 0
	}
	return copy(dst[from-dstAt:], src[from-srcAt:])
}

// readBack reads the last block of each page of lengths as readers will, and compares it with its source. That block
// depends on all lengths before it.
func (c *compressor) readBack(ctx context.Context) error {
	e := c.e
	b := body{seg: e.seg, shape: e.shape, compressed: &compressed{e.blocks, c.cipher(), e.m.opts.Cache}}
	buf := host.Alloc(2 * atoll.BlockSize)
	defer buf.Release()
	got, want := buf.Bytes()[:atoll.BlockSize], buf.Bytes()[atoll.BlockSize:]
	for page := range lengthPages(e.blocks) {
		at := min((page+1)*pageFrames, e.blocks) - 1
		if err := e.readCargo(ctx, at, want, (*copier).readPlaintext); err != nil {
			return err
		}
		if err := b.readMoved(ctx, e.m.opts.Nodes, wanted{at: at, dst: got}); err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("block %d of compressed segment %v differs from its source: %w", at, e.seg, atoll.ErrCorrupt)
		}
	}
	return nil
}
