package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// The file "scrub" of a disk tells how far its copies were verified in turn. It is
// written anew now and then, so a crash costs some progress; a damaged one only
// makes the scrub begin again. All numbers are little-endian:
//
//	off  size
//	  0     4  magic "ATSC"
//	  4     4  format version (1)
//	  8     4  CRC32C of the file, this field taken as zero
//	 12     4  0
//	 16    16  segment verified last: medium (8), ordinal (4), copyset (4)
//	 32     8  begin of this round, nanoseconds since 1970; 0 between rounds
//	 40     8  end of the last whole round, 0 if there was none
//	 48     8  bytes verified in this round
//	 56     8  damaged blocks found in this round
//	 64     8  of these, repaired
//	 72     8  damaged blocks found in the last whole round
//	 80     8  of these, repaired
const (
	scrubFile  = "scrub"
	scrubNew   = "scrub.new"
	scrubMagic = "ATSC"
	scrubSize  = 88
)

// ScrubMark is how far a node's copies were verified in turn.
type ScrubMark struct {
	After     atoll.SegmentID // verified last
	Begun     time.Time       // this round; zero between rounds
	Whole     time.Time       // the end of the last whole round
	Bytes     int64           // verified in this round
	Now, Last ScrubFound      // in this round, and in the last whole one
}

// ScrubFound counts damaged blocks.
type ScrubFound struct{ Damaged, Repaired int64 }

func encodeScrub(m ScrubMark) []byte {
	le := binary.LittleEndian
	p := make([]byte, scrubSize)
	copy(p, scrubMagic)
	le.PutUint32(p[4:], 1)
	le.PutUint64(p[16:], uint64(m.After.Medium))
	le.PutUint32(p[24:], uint32(m.After.Ordinal))
	le.PutUint32(p[28:], uint32(m.After.Copyset))
	le.PutUint64(p[32:], scrubTime(m.Begun))
	le.PutUint64(p[40:], scrubTime(m.Whole))
	for i, n := range []int64{m.Bytes, m.Now.Damaged, m.Now.Repaired, m.Last.Damaged, m.Last.Repaired} {
		le.PutUint64(p[48+8*i:], uint64(n))
	}
	le.PutUint32(p[8:], segment.CRC(p))
	return p
}

func scrubTime(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixNano())
}

// parseScrub is the inverse of encodeScrub.
func parseScrub(p []byte) (m ScrubMark, err error) {
	le := binary.LittleEndian
	if len(p) != scrubSize || string(p[:4]) != scrubMagic {
		return m, fmt.Errorf("parse scrub mark: %d bytes without its magic: %w", len(p), atoll.ErrCorrupt)
	}
	sum := le.Uint32(p[8:])
	q := append([]byte(nil), p...)
	le.PutUint32(q[8:], 0)
	if segment.CRC(q) != sum {
		return m, fmt.Errorf("parse scrub mark: checksum: %w", atoll.ErrCorrupt)
	}
	if v := le.Uint32(p[4:]); v != 1 {
		return m, fmt.Errorf("parse scrub mark: format %d, this program knows 1: %w", v, atoll.ErrVersion)
	}
	m.After = atoll.SegmentID{Medium: atoll.MediumID(le.Uint64(p[16:])), Ordinal: atoll.Ordinal(le.Uint32(p[24:])), Copyset: atoll.CopysetID(le.Uint32(p[28:]))}
	for i, t := range []*time.Time{&m.Begun, &m.Whole} {
		if n := le.Uint64(p[32+8*i:]); n != 0 {
			*t = time.Unix(0, int64(n)).UTC()
		}
	}
	for i, n := range []*int64{&m.Bytes, &m.Now.Damaged, &m.Now.Repaired, &m.Last.Damaged, &m.Last.Repaired} {
		*n = int64(le.Uint64(p[48+8*i:]))
	}
	return m, nil
}

// ScrubMark returns what SetScrubMark noted last; the zero mark if that is lost.
func (n *Node) ScrubMark() ScrubMark {
	p, err := readFile(n.fs, scrubFile)
	if errors.Is(err, atoll.ErrNotExist) {
		return ScrubMark{}
	}
	var m ScrubMark
	if err == nil {
		m, err = parseScrub(p)
	}
	if err != nil {
		n.log.Info("progress of the scrub is lost; it begins again", "err", err)
		return ScrubMark{}
	}
	return m
}

// SetScrubMark notes how far the node's copies were verified.
func (n *Node) SetScrubMark(m ScrubMark) error {
	if err := n.fs.Remove(scrubNew); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("note progress of the scrub: %w", err)
	}
	f, err := n.fs.Create(scrubNew)
	if err != nil {
		return fmt.Errorf("note progress of the scrub: %w", err)
	}
	_, err = f.WriteAt(encodeScrub(m), 0)
	if err = errors.Join(err, f.Close()); err == nil {
		err = n.fs.Rename(scrubNew, scrubFile)
	}
	if err != nil {
		return fmt.Errorf("note progress of the scrub: %w", err)
	}
	return nil
}
