package medium

import (
	"fmt"
	"runtime"

	"github.com/klauspost/compress/zstd"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// From format level 8 on, a coded segment can be compressed. Remaps number its plain blocks from 0 on, in the
// order of its index. Its shards hold, each part from a block boundary on:
//
//	the pages of lengths, one block for each 2,000 plain blocks
//	the index of records ("ATMX")
//	the frames, one for each plain block, without gaps
//	zeros, so that the data shards are equally long
//	the pages of lengths again
//
// A frame of 4,096 bytes is the block itself. A shorter one is a Zstandard frame (RFC 8878) without a checksum.
// If the segment has a salt, each block was decrypted before it was compressed, and the frames are encrypted
// as if they had been first written to this segment. Pages and index are not encrypted. A page of lengths:
//
//	 0  4  magic "ATMZ"   4  1  version (1)   5  3  0
//	 8  4  checksum      12  4  length
//	16  8  medium        24  4  ordinal of the segment
//	28  4  number of the page
//	32  4  offset of its first frame, in bytes from the start of the segment
//	36     lengths of up to 2,000 frames, 2 bytes each
const (
	magicLengths   = 0x5a4d5441 // "ATMZ"
	lengthsVersion = 1
	lengthsFixed   = 36
	pageFrames     = 2000
	// framesPerStart is how many frames share an offset in memory.
	framesPerStart = 50
)

// lengthPages returns the number of pages of lengths for so many plain blocks.
func lengthPages(plain atoll.BlockNo) atoll.BlockNo { return (plain + pageFrames - 1) / pageFrames }

// lengthsPage is a decoded page of lengths. It never changes.
type lengthsPage struct {
	medium  atoll.MediumID
	ordinal atoll.Ordinal
	number  atoll.BlockNo
	lengths []uint16
	starts  []uint32 // These are the offsets of every 50th frame.
	end     int64    // The last frame ends here.
}

func newLengthsPage(m atoll.MediumID, o atoll.Ordinal, number atoll.BlockNo, offset int64, lengths []uint16) *lengthsPage {
	g := &lengthsPage{medium: m, ordinal: o, number: number, lengths: lengths, end: offset}
	for i, n := range lengths {
		if i%framesPerStart == 0 {
			g.starts = append(g.starts, uint32(g.end))
		}
		g.end += int64(n)
	}
	return g
}

// frame returns where the page's ith frame begins and ends.
func (g *lengthsPage) frame(i int) (from, to int64) {
	from = int64(g.starts[i/framesPerStart])
	for _, n := range g.lengths[i-i%framesPerStart : i] {
		from += int64(n)
	}
	return from, from + int64(g.lengths[i])
}

func (g *lengthsPage) memory() int { return 2*cap(g.lengths) + 4*cap(g.starts) }

// encode returns the page as one block.
func (g *lengthsPage) encode() []byte {
	p := frame(magicLengths, lengthsVersion, lengthsFixed)
	le.PutUint64(p[16:], uint64(g.medium))
	le.PutUint32(p[24:], uint32(g.ordinal))
	le.PutUint32(p[28:], uint32(g.number))
	le.PutUint32(p[32:], g.starts[0])
	for _, n := range g.lengths {
		p = le.AppendUint16(p, n)
	}
	return finish(p)
}

func parseLengthsPage(p []byte) (*lengthsPage, error) {
	p, err := unframe("page of lengths", p, magicLengths, lengthsVersion, lengthsFixed)
	if err != nil {
		return nil, err
	}
	n := (len(p) - lengthsFixed) / 2
	if n == 0 || n > pageFrames || len(p) != lengthsFixed+2*n {
		return nil, fmt.Errorf("parse page of lengths: it has %d bytes: %w", len(p), atoll.ErrCorrupt)
	}
	lengths := make([]uint16, n)
	for i := range lengths {
		lengths[i] = le.Uint16(p[lengthsFixed+2*i:])
		if lengths[i] == 0 || lengths[i] > atoll.BlockSize {
			return nil, fmt.Errorf("parse page of lengths: frame %d has %d bytes: %w", i, lengths[i], atoll.ErrCorrupt)
		}
	}
	id, o, number := atoll.MediumID(le.Uint64(p[16:])), atoll.Ordinal(le.Uint32(p[24:])), atoll.BlockNo(le.Uint32(p[28:]))
	g := newLengthsPage(id, o, number, int64(le.Uint32(p[32:])), lengths)
	if g.end > atoll.MaxSegmentBlocks*atoll.BlockSize {
		return nil, fmt.Errorf("parse page of lengths: its frames end at %d: %w", g.end, atoll.ErrCorrupt)
	}
	return g, nil
}

// blockCodec turns blocks into frames and back. It may be used concurrently, and starts no goroutine.
type blockCodec struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

// newBlockCodec returns a codec that compresses on a quarter of the processors at most.
func newBlockCodec() *blockCodec {
	cores := runtime.GOMAXPROCS(0)
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithAllLitEntropyCompression(true),
		zstd.WithEncoderConcurrency(max(cores/4, 1)), zstd.WithWindowSize(2*atoll.BlockSize), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true))
	atoll.Assert(err == nil, "options of the zstd encoder: %v", err)
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(cores), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(2*atoll.BlockSize))
	atoll.Assert(err == nil, "options of the zstd decoder: %v", err)
	return &blockCodec{encoder, decoder}
}

// appendFrame appends the frame of a block to dst.
func (c *blockCodec) appendFrame(dst, block []byte) []byte {
	if with := c.encoder.EncodeAll(block, dst); len(with)-len(dst) < atoll.BlockSize {
		return with
	}
	return append(dst, block...)
}

// decodeSpace is the size of the scratch memory for decode. zstd is faster with spare capacity after its output.
const decodeSpace = atoll.BlockSize + 64

// decode returns the block of a frame. The result lies in frame or in scratch.
func (c *blockCodec) decode(frame, scratch []byte) ([]byte, error) {
	if len(frame) == atoll.BlockSize {
		return frame, nil
	}
	block, err := c.decoder.DecodeAll(frame, scratch[:0:decodeSpace])
	if err != nil {
		return nil, fmt.Errorf("decompress: %v: %w", err, atoll.ErrCorrupt)
	}
	if len(block) != atoll.BlockSize {
		return nil, fmt.Errorf("decompress: the frame holds %d bytes: %w", len(block), atoll.ErrCorrupt)
	}
	return block, nil
}
