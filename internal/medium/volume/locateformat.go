package volume

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// encodedExtent is the size of an extent in the protocol that internal/medium/locate specifies.
const encodedExtent = 24

// AppendTo encodes l for another server.
func (l Located) AppendTo(p []byte) []byte {
	be := binary.BigEndian
	p = be.AppendUint32(p, uint32(len(l.Extents)))
	for _, e := range l.Extents {
		p = be.AppendUint64(p, uint64(e.Segment.Medium))
		p = be.AppendUint32(be.AppendUint32(p, uint32(e.Segment.Ordinal)), uint32(e.Segment.Copyset))
		p = be.AppendUint32(be.AppendUint32(p, uint32(e.Block)), uint32(e.Blocks))
	}
	for _, check := range l.Checks {
		p = be.AppendUint16(p, check)
	}
	return p
}

// ReadLocated decodes what AppendTo wrote for some pages. The result has no extents, or they cover those pages exactly.
func ReadLocated(in io.Reader, pages uint32) (l Located, err error) {
	be := binary.BigEndian
	var count uint32
	if err := binary.Read(in, be, &count); err != nil || count == 0 {
		return l, err
	}
	if count > pages {
		return l, fmt.Errorf("%d extents for %d pages: %w", count, pages, atoll.ErrCorrupt)
	}
	p := make([]byte, count*encodedExtent+2*pages)
	if _, err := io.ReadFull(in, p); err != nil {
		return l, err
	}
	var covered uint64
	for range count {
		e := medium.Extent{
			Segment: atoll.SegmentID{Medium: atoll.MediumID(be.Uint64(p)), Ordinal: atoll.Ordinal(be.Uint32(p[8:])), Copyset: atoll.CopysetID(be.Uint32(p[12:]))},
			Block:   atoll.BlockNo(be.Uint32(p[16:])), Blocks: atoll.BlockNo(be.Uint32(p[20:])),
		}
		l.Extents, covered, p = append(l.Extents, e), covered+uint64(e.Blocks), p[encodedExtent:]
	}
	if covered != uint64(pages) {
		return Located{}, fmt.Errorf("extents of %d blocks for %d pages: %w", covered, pages, atoll.ErrCorrupt)
	}
	l.Checks = make([]uint16, pages)
	for i := range l.Checks {
		l.Checks[i] = be.Uint16(p[2*i:])
	}
	return l, nil
}
