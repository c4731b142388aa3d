package medium

import (
	"encoding/json"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
)

// A note repeats in the log what the catalog says of a medium. One is written before and after
// an owner's first append, after every roll of the hot lane, and behind the root of every manifest,
// so that media can be found again from the nodes alone when the catalog is lost (rebuild.go):
//
//	 0  4  magic "ATMN"   4  1  version (1, or 2 with a record)   5  3  0
//	 8  4  checksum      12  4  length
//	16  8  medium        24  8  epoch
//	32 20  manifest      52  4  next ordinal
//	56  4  number of segments                60  4  length of the record (new in 2)
//	64     segments, 36 bytes each, then the record, as JSON: the medium's, its
//	       revision and generation, the copysets that its unsealed segments are on, the salts
//	       of its segments, and from format level 7 the cluster's nodes
//
//	 0  1  0 sealed, 1 unsealed, 2 dropped   1  1  lane
//	 2  1  number of unverified copies       3  1  0
//	 4  4  ordinal        8  4  copyset     12  4  length, or size if unsealed
//	16 20  nodes with unverified copies

const (
	noteSealed = iota
	noteUnsealed
	noteDropped
)

// noted is what a note repeats beside the head.
type noted struct {
	Medium catalog.Medium    `json:"medium"`
	Rev    int64             `json:"rev"` // of the medium's record
	Sets   []catalog.Copyset `json:"sets,omitempty"`

	Salts map[atoll.Ordinal]crypt.Salt `json:"salts,omitempty"`
	// Generation is the generation of the catalog that Rev belongs to.
	Generation int64 `json:"generation,omitempty"`

	Roster Roster `json:"roster,omitzero"`
}

// encodeNote returns the note of a head, and of a record unless that is nil, in
// whole blocks.
func encodeNote(h *catalog.Head, rec *noted) []byte {
	version, text := byte(1), []byte(nil)
	if rec != nil {
		var err error
		text, err = json.Marshal(rec)
		atoll.Assert(err == nil, "encode note: %v", err)
		version = 2
	}
	p := frame(magicNote, version, noteFixed)
	le.PutUint32(p[60:], uint32(len(text)))
	le.PutUint64(p[16:], uint64(h.Medium))
	le.PutUint64(p[24:], uint64(h.Epoch))
	putRef(p[32:], fromBlockRef(h.Manifest))
	le.PutUint32(p[52:], uint32(h.Next))
	le.PutUint32(p[56:], uint32(len(h.Sealed)+len(h.Unsealed)+len(h.Dropped)))
	add := func(what byte, lane catalog.Lane, seg atoll.SegmentID, length atoll.BlockNo, unverified []atoll.NodeID) {
		var q [noteEntry]byte
		q[0], q[1], q[2] = what, byte(lane), byte(len(unverified))
		le.PutUint32(q[4:], uint32(seg.Ordinal))
		le.PutUint32(q[8:], uint32(seg.Copyset))
		le.PutUint32(q[12:], uint32(length))
		for i, n := range unverified {
			le.PutUint32(q[16+4*i:], uint32(n))
		}
		p = append(p, q[:]...)
	}
	for _, s := range h.Sealed {
		add(noteSealed, s.Lane, s.Seg, s.Length, s.Unverified)
	}
	for _, u := range h.Unsealed {
		add(noteUnsealed, u.Lane, u.Seg, u.Size, nil)
	}
	for _, d := range h.Dropped {
		add(noteDropped, 0, d, 0, nil)
	}
	return finish(append(p, text...))
}

// parseNote decodes a note into the head it repeats, without its owner, and the
// record, if it has one.
func parseNote(p []byte) (*catalog.Head, *noted, error) {
	p, err := unframe("note", p, magicNote, noteVersion, noteFixed)
	if err != nil {
		return nil, nil, err
	}
	var rec *noted
	if n := int(le.Uint32(p[60:])); p[4] >= 2 {
		if n > len(p)-noteFixed {
			return nil, nil, fmt.Errorf("parse note: a record of %d in %d bytes: %w", n, len(p), atoll.ErrCorrupt)
		}
		rec = new(noted)
		if err := json.Unmarshal(p[len(p)-n:], rec); err != nil {
			return nil, nil, fmt.Errorf("parse note: %w: %w", err, atoll.ErrCorrupt)
		}
		p = p[:len(p)-n]
	}
	h := &catalog.Head{
		Medium: atoll.MediumID(le.Uint64(p[16:])), Epoch: atoll.Epoch(le.Uint64(p[24:])),
		Next: atoll.Ordinal(le.Uint32(p[52:])),
	}
	if r := getRef(p[32:]); !r.IsZero() {
		h.Manifest = r.blockRef(h.Medium)
	}
	n := int(le.Uint32(p[56:]))
	if n > len(p) || len(p) != noteFixed+n*noteEntry {
		return nil, nil, fmt.Errorf("parse note: %d segments in %d bytes: %w", n, len(p), atoll.ErrCorrupt)
	}
	for q := p[noteFixed:]; len(q) > 0; q = q[noteEntry:] {
		if q[2] > atoll.MaxCopies || q[0] > noteDropped {
			return nil, nil, fmt.Errorf("parse note: a segment makes no sense: %w", atoll.ErrCorrupt)
		}
		addNoted(h, q)
	}
	return h, rec, nil
}

func addNoted(h *catalog.Head, q []byte) {
	seg := atoll.SegmentID{Medium: h.Medium, Ordinal: atoll.Ordinal(le.Uint32(q[4:])), Copyset: atoll.CopysetID(le.Uint32(q[8:]))}
	length, lane := atoll.BlockNo(le.Uint32(q[12:])), catalog.Lane(q[1])
	var nodes []atoll.NodeID
	for i := range int(q[2]) {
		nodes = append(nodes, atoll.NodeID(le.Uint32(q[16+4*i:])))
	}
	switch q[0] {
	case noteSealed:
		h.Sealed = append(h.Sealed, catalog.Sealed{Seg: seg, Lane: lane, Length: length, Unverified: nodes})
	case noteUnsealed:
		h.Unsealed = append(h.Unsealed, catalog.Unsealed{Seg: seg, Lane: lane, Size: length})
	default:
		h.Dropped = append(h.Dropped, seg)
	}
}

func fromBlockRef(b *catalog.BlockRef) Ref {
	if b == nil {
		return Ref{}
	}
	return Ref{Ordinal: b.Seg.Ordinal, Copyset: b.Seg.Copyset, Block: b.Block, Blocks: b.Blocks, CRC: b.CRC}
}

func (r Ref) blockRef(m atoll.MediumID) *catalog.BlockRef {
	return &catalog.BlockRef{Seg: r.segment(m), Block: r.Block, Blocks: r.Blocks, CRC: r.CRC}
}

// segment returns the id of the segment that r points into.
func (r Ref) segment(m atoll.MediumID) atoll.SegmentID {
	return atoll.SegmentID{Medium: m, Ordinal: r.Ordinal, Copyset: r.Copyset}
}
