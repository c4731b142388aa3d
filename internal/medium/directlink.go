package medium

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A link is one block in the hot lane, never encrypted, that stands for a record in a direct segment. It repeats
// the segment's entry of the table, for a salvage that has lost the manifests since.
//
//	 0  4  magic "ATML"   4  1  version (1)   5  3  0
//	 8  4  checksum      12  4  length
//	16  8  medium        24  4  ordinal of the direct segment   28  4  its copyset
//	32  8  its salt      40  4  its length in blocks
//	44  1  data shards   45  1  parity shards
//	46  2  blocks of the record                48  4  its first block
//	52  1  its kind      53  3  0
//	56  8  its key       64  8  its auxiliary value
//	72     the checksum of each of its blocks, 4 bytes each, as ReadSums gives them
const (
	magicLink   = 0x4c4d5441 // "ATML"
	linkVersion = 1
	linkFixed   = 72
)

// directLink is the decoded record.
type directLink struct {
	seg    atoll.SegmentID
	entry  entry
	record segment.Record
	block  atoll.BlockNo
	sums   []uint32
}

func (l *directLink) encode() []byte {
	p := frame(magicLink, linkVersion, linkFixed)
	le.PutUint64(p[16:], uint64(l.seg.Medium))
	le.PutUint32(p[24:], uint32(l.seg.Ordinal))
	le.PutUint32(p[28:], uint32(l.seg.Copyset))
	le.PutUint64(p[32:], uint64(l.entry.Salt))
	le.PutUint32(p[40:], uint32(l.entry.Length))
	p[44], p[45], p[52] = byte(l.entry.Code.Data), byte(l.entry.Code.Parity), byte(l.record.Kind)
	le.PutUint16(p[46:], l.record.Blocks)
	le.PutUint32(p[48:], uint32(l.block))
	le.PutUint64(p[56:], l.record.Key)
	le.PutUint64(p[64:], l.record.Aux)
	for _, sum := range l.sums {
		p = le.AppendUint32(p, sum)
	}
	return finish(p)
}

func parseLink(p []byte) (*directLink, error) {
	p, err := unframe("link to a direct segment", p, magicLink, linkVersion, linkFixed)
	if err != nil {
		return nil, err
	}
	l := &directLink{
		seg:    atoll.SegmentID{Medium: atoll.MediumID(le.Uint64(p[16:])), Ordinal: atoll.Ordinal(le.Uint32(p[24:])), Copyset: atoll.CopysetID(le.Uint32(p[28:]))},
		record: segment.Record{Kind: segment.Kind(p[52]), Blocks: le.Uint16(p[46:]), Key: le.Uint64(p[56:]), Aux: le.Uint64(p[64:])},
		block:  atoll.BlockNo(le.Uint32(p[48:])),
	}
	length, blocks := atoll.BlockNo(le.Uint32(p[40:])), int(l.record.Blocks)
	l.entry = entry{
		State: stateLive, Lane: catalog.Shards, Code: catalog.Code{Data: int(p[44]), Parity: int(p[45])},
		Copyset: l.seg.Copyset, Length: length, Size: length, Salt: crypt.Salt(le.Uint64(p[32:])),
	}
	segmentFits := l.seg.Ordinal != 0 && length <= atoll.MaxSegmentBlocks && l.entry.codeFits()
	recordFits := l.record.Kind >= FirstKind && blocks > 0 && blocks <= atoll.MaxBatchBlocks && int64(l.block)+int64(blocks) <= int64(length)
	if !segmentFits || !recordFits || len(p) != linkFixed+4*blocks {
		return nil, fmt.Errorf("parse link to direct segment %d: its numbers make no sense: %w", l.seg.Ordinal, atoll.ErrCorrupt)
	}
	for q := p[linkFixed:]; len(q) > 0; q = q[4:] {
		l.sums = append(l.sums, le.Uint32(q))
	}
	return l, nil
}

// Links returns an entry for the hot lane that makes n records count, from number first on.
func (d *Direct) Links(first, n int) *stream.Entry {
	e := &stream.Entry{Verbatim: true}
	for i := first; i < first+n; i++ {
		l := directLink{seg: d.seg, entry: d.entry(), record: d.list[i].Record}
		_, l.block, l.sums = d.Place(i)
		buf := host.Alloc(atoll.BlockSize)
		copy(buf.Bytes(), l.encode())
		e.Add(segment.Record{Kind: kindLink, Blocks: 1, Key: uint64(d.seg.Ordinal)}, buf, buf.Bytes())
		buf.Release()
	}
	return e
}

// link replays the record that a link in a hot segment stands for.
func (r *replayer) link(ctx context.Context, hot atoll.SegmentID, at Record) error {
	m := r.m
	if m.loss.Truncated {
		return nil
	}
	p, err := readBlocks(ctx, m.opts.Nodes, m.id, Ref{Ordinal: hot.Ordinal, Copyset: hot.Copyset, Block: at.Block, Blocks: atoll.BlockNo(at.Blocks)})
	if err != nil {
		return err
	}
	l, err := parseLink(p)
	if err != nil {
		return err
	}
	if l.seg.Medium != m.id || uint64(l.seg.Ordinal) != at.Key {
		return fmt.Errorf("link at block %d is to segment %v: %w", at.Block, l.seg, atoll.ErrCorrupt)
	}
	if err := m.keepLinked(l); err != nil || r.fn == nil {
		return err
	}
	return r.fn(Record{Record: l.record, Seq: at.Seq, Seg: l.seg.Ordinal, Block: l.block, Batch: at.Batch, CRCs: l.sums})
}

// keepLinked keeps the segment of a replayed link until a mark has passed it. A fallback has the coded segments
// that only the nodes know as dropped; the link brings such a one back.
func (m *Medium) keepLinked(l *directLink) error {
	o := l.seg.Ordinal
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.table.at(o)
	if st, _, copyset := s.get(); m.loss.FellBack && st == stateDropped && copyset == l.seg.Copyset && s.length == 0 {
		m.table.set(o, l.entry)
	}
	st, _, copyset := s.get()
	switch {
	case st != stateLive || copyset != l.seg.Copyset || s.code() != l.entry.Code || s.length != l.entry.Length || s.getSalt() != l.entry.Salt:
		return fmt.Errorf("direct segment %v is gone: %w", l.seg, atoll.ErrCorrupt)
	case l.entry.Salt != 0 && m.key.Load() == nil:
		return errNoMediumKey(m.id, o)
	}
	m.direct.linked[o] = true
	return nil
}

// noteReplayed ends a replay. One that was cut short may go further after the next Open, and meet more links.
func (m *Medium) noteReplayed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.direct.replayed = m.direct.replayed || !m.loss.Truncated
}
