package remote

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// packTable describes one generation of a pack.
type packTable struct {
	key     [32]byte
	frames  []frame
	extents []extent // extents lists holes and this pack's pages, which refer to unsentPack.
	pages   int
}

type frame struct {
	offset, length int // offset counts from the end of the envelope.
	checksum       uint32
}

func (t *packTable) encode() []byte {
	w := extentEncoder{data: append([]byte(nil), t.key[:]...)}
	w.put(uint64(len(t.frames)))
	for _, f := range t.frames {
		w.put(uint64(f.length))
		w.data = binary.LittleEndian.AppendUint32(w.data, f.checksum)
	}
	for _, e := range t.extents {
		w.add(e)
	}
	return w.data
}

func decodeTable(body []byte) (*packTable, error) {
	d := extentDecoder{data: body}
	t := &packTable{key: [32]byte(d.take(32))}
	offset := 0
	for range d.number(0, packPages/framePages) {
		f := frame{offset, int(d.number(1, frameBytes+frameOverhead)), binary.LittleEndian.Uint32(d.take(4))}
		t.frames = append(t.frames, f)
		offset += f.length
	}
	var nextSlot uint64
	for d.more() {
		e := d.next()
		t.extents = append(t.extents, e)
		if !e.hole() {
			d.bad = d.bad || e.pack != unsentPack() || e.slot < nextSlot
			nextSlot = e.slot + e.count
			t.pages += int(e.count)
		}
		d.bad = d.bad || len(t.extents) > packPages
	}
	d.bad = d.bad || len(t.frames) != (t.pages+framePages-1)/framePages
	return t, d.err()
}

// in returns the table's extents as an index has them.
func (t *packTable) in(p packRef) []extent {
	list := make([]extent, len(t.extents))
	for i, e := range t.extents {
		list[i] = e
		if !e.hole() {
			list[i].pack = p
		}
	}
	return list
}

// frameCipher returns the cipher of a pack's frames, or nil in a plaintext store.
func (s *sealer) frameCipher(t *packTable) (cipher.AEAD, error) {
	if !s.encrypts() {
		return nil, nil
	}
	block, err := aes.NewCipher(t.key[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

func frameNonce(number int) []byte {
	nonce := make([]byte, 12)
	binary.LittleEndian.PutUint32(nonce, uint32(number))
	return nonce
}

// packBuilder builds one pack after another in the same memory.
type packBuilder struct {
	sealer  *sealer
	encoder *zstd.Encoder
	cipher  cipher.AEAD
	table   packTable
	out     []byte // out has maxTable bytes for the envelope, and then the frames.
	pending []byte // pending has the pages of the next frame.
}

// reset begins a pack of at most that many pages, with a new key.
func (b *packBuilder) reset(s *sealer, pages int) (err error) {
	if b.encoder == nil {
		b.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(frameBytes), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true))
		if err != nil {
			return err
		}
	}
	// The extra page is for the frames' tags, and for a last frame that zstd makes longer.
	if need := maxTable + (pages+1)*PageSize; cap(b.out) < need {
		b.out = make([]byte, need)
	}
	if need := min(pages*PageSize, frameBytes); cap(b.pending) < need {
		b.pending = make([]byte, need)
	}
	b.sealer, b.table, b.out, b.pending = s, packTable{}, b.out[:maxTable], b.pending[:0]
	if s.encrypts() {
		_, _ = rand.Read(b.table.key[:]) // Read never fails.
	}
	b.cipher, err = s.frameCipher(&b.table)
	return err
}

func (b *packBuilder) addHole(page uint64) {
	b.table.extents = appendExtent(b.table.extents, extent{page: page, count: 1})
}

// add appends whole pages.
func (b *packBuilder) add(page, slot uint64, data []byte) {
	e := extent{page: page, count: uint64(len(data) / PageSize), pack: unsentPack(), slot: slot}
	b.table.extents = appendExtent(b.table.extents, e)
	b.table.pages += int(e.count)
	for len(data) > 0 {
		n := min(len(data), frameBytes-len(b.pending))
		if n == frameBytes {
			b.addFrame(data[:n])
		} else {
			b.pending = append(b.pending, data[:n]...)
		}
		if len(b.pending) == frameBytes {
			b.addFrame(b.pending)
			b.pending = b.pending[:0]
		}
		data = data[n:]
	}
}

func (b *packBuilder) addFrame(pages []byte) {
	start := len(b.out)
	b.out = b.encoder.EncodeAll(pages, b.out)
	if len(b.out)-start >= len(pages) {
		b.out = append(b.out[:start], pages...)
	}
	if b.cipher != nil {
		b.out = b.cipher.Seal(b.out[:start], frameNonce(len(b.table.frames)), b.out[start:], nil)
	}
	b.table.frames = append(b.table.frames, frame{start - maxTable, len(b.out) - start, checksum(b.out[start:])})
}

// finish returns the object, which is valid until reset.
func (b *packBuilder) finish(name string) ([]byte, error) {
	if len(b.pending) > 0 {
		b.addFrame(b.pending)
	}
	envelope, err := b.sealer.seal(kindPack, name, b.table.encode())
	if err != nil {
		return nil, err
	}
	if len(envelope) > maxTable {
		return nil, fmt.Errorf("the table of %s has %d bytes: %w", name, len(envelope), atoll.ErrTooLarge)
	}
	object := b.out[maxTable-len(envelope):]
	copy(object, envelope)
	return object, nil
}
