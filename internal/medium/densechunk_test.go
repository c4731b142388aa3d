package medium

import (
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// WriteDenseChunks makes a medium with few segments store its table as releases up to 0.3.0 did. It counts the chunks.
func (m *Medium) WriteDenseChunks(written *int) {
	m.manifests <- struct{}{}
	defer func() { <-m.manifests }()
	m.encodeChunk = func(t *tablePart) []byte {
		const first = 1
		entries := make([]entry, t.rows[len(t.rows)-1].ordinal-first+1)
		for _, r := range t.rows {
			entries[r.ordinal-first] = r.entry
		}
		*written++
		return encodeChunk(t.medium, first, entries)
	}
}

// encodeChunk returns a chunk record of the levels before 7, in whole blocks.
func encodeChunk(medium atoll.MediumID, first atoll.Ordinal, entries []entry) []byte {
	version := byte(2)
	if slices.ContainsFunc(entries, func(e entry) bool { return e.Code.Data != 0 }) {
		version = 3
	}
	size := entrySize
	if slices.ContainsFunc(entries, func(e entry) bool { return e.Salt != 0 }) {
		version, size = 4, saltedEntry
	}
	p := frame(magicChunk, version, chunkFixed+size*len(entries))
	le.PutUint64(p[16:], uint64(medium))
	le.PutUint32(p[24:], uint32(first))
	le.PutUint32(p[28:], uint32(len(entries)))
	for i := range entries {
		putEntry(p[chunkFixed+size*i:][:size], &entries[i])
	}
	return finish(p)
}

func putEntry(q []byte, e *entry) {
	q[0], q[1], q[2] = byte(e.State), byte(e.Lane), byte(len(e.Unverified))
	if e.Removed {
		q[3] = 1
	}
	le.PutUint32(q[4:], uint32(e.Copyset))
	le.PutUint32(q[8:], uint32(e.Length))
	le.PutUint32(q[12:], uint32(e.Live))
	le.PutUint32(q[16:], uint32(e.Size))
	q[20], q[21] = byte(e.Code.Data), byte(e.Code.Parity)
	putRef(q[24:], e.Remap)
	if e.Salt != 0 {
		le.PutUint64(q[64:], uint64(e.Salt))
	}
	for i, n := range e.Unverified {
		le.PutUint32(q[44+4*i:], uint32(n))
	}
}
