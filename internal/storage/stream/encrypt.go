package stream

import (
	"crypto/cipher"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// encrypt adds the payload of a batch to vec, and its checksums to w.crcs, for a segment that
// has a salt. The counter depends on the place, so an entry that is sent again is encrypted
// again; its own bytes are never changed.
func (w *Writer) encrypt(s *writerSeg, fx effect, vec *host.Vec) {
	blocks := 0
	for p := fx.first; p < fx.first+uint64(fx.n); p++ {
		if e := w.ring[p%maxEntries]; !e.Verbatim {
			blocks += e.blocks
		}
	}
	var buf *host.Buffer
	var free []byte
	if blocks > 0 {
		buf = host.Alloc(blocks * atoll.BlockSize)
		defer buf.Release()
		free = buf.Bytes()
	}
	var stream cipher.Stream // Unless it is nil, stream is positioned at the next payload block.
	for p := fx.first; p < fx.first+uint64(fx.n); p++ {
		e := w.ring[p%maxEntries]
		if e.Verbatim || e.blocks == 0 {
			w.addPayload(e, vec)
			if e.blocks > 0 {
				stream = nil
			}
			continue
		}
		if stream == nil {
			stream = s.cipher.Encrypter(e.first)
		}
		n := 0
		for _, part := range e.parts {
			stream.XORKeyStream(free[n:], part.data)
			n += len(part.data)
		}
		for at := 0; at < n; at += atoll.BlockSize {
			stored := segment.CRC(free[at:][:atoll.BlockSize])
			w.crcs, e.salted = append(w.crcs, stored), append(e.salted, s.cipher.Salt.Sum(stored))
		}
		vec.Add(buf, free[:n])
		free = free[n:]
	}
}

// addPayload adds the payload of an entry to a batch as it is.
func (w *Writer) addPayload(e *Entry, vec *host.Vec) {
	w.crcs = append(w.crcs, e.crcs...)
	for _, part := range e.parts {
		vec.Add(part.buf, part.data)
	}
}
