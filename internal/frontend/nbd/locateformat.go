package nbd

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/export"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A gateway asks a volume's primary where a range is stored, to read it from its own replica. The
// connection is between members, and its ALPN name "atoll-locate/1" carries the version. Requests may
// be pipelined, and are answered in order. All numbers are big-endian.
//
//	request:
//	  volume id (64 bits), attachment id (128) and generation (64) of the gateway's
//	  NBD connection, offset in bytes (64), pages (32): 1 to 2048
//	answer:
//	  number of extents (32); 0 ends the answer, and the gateway forwards the read
//	  each extent: medium (64), ordinal (32), copyset (32), first block (32),
//	    blocks (32); in a hole, all but blocks are 0
//	  each page: check bits (16)
const (
	locateALPN = "atoll-locate/1"

	maxLocatePages     = 2048
	locateRequestBytes = 44
	extentBytes        = 24
)

func appendLocateRequest(p []byte, r export.LocateRequest) []byte {
	be := binary.BigEndian
	p = append(be.AppendUint64(p, uint64(r.Volume)), r.Attachment[:]...)
	p = be.AppendUint64(be.AppendUint64(p, r.Generation), uint64(r.Off))
	return be.AppendUint32(p, r.Pages)
}

func readLocateRequest(in io.Reader) (export.LocateRequest, error) {
	be, p := binary.BigEndian, make([]byte, locateRequestBytes)
	if _, err := io.ReadFull(in, p); err != nil {
		return export.LocateRequest{}, err
	}
	r := export.LocateRequest{
		Volume: atoll.MediumID(be.Uint64(p)), Attachment: atoll.UUID(p[8:24]), Generation: be.Uint64(p[24:]),
		Off: int64(be.Uint64(p[32:])), Pages: be.Uint32(p[40:]),
	}
	if r.Off < 0 || r.Pages == 0 || r.Pages > maxLocatePages {
		return r, fmt.Errorf("locate %d pages at %d: %w", r.Pages, r.Off, atoll.ErrInvalid)
	}
	return r, nil
}

func appendLocated(p []byte, l volume.Located) []byte {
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

// readLocated reads the answer to a request for some pages. It has no extents, or they cover those pages exactly.
func readLocated(in io.Reader, pages uint32) (l volume.Located, err error) {
	be := binary.BigEndian
	var count uint32
	if err := binary.Read(in, be, &count); err != nil || count == 0 {
		return l, err
	}
	if count > pages {
		return l, fmt.Errorf("%d extents for %d pages: %w", count, pages, atoll.ErrCorrupt)
	}
	p := make([]byte, count*extentBytes+2*pages)
	if _, err := io.ReadFull(in, p); err != nil {
		return l, err
	}
	var covered uint64
	for range count {
		e := medium.Extent{
			Segment: atoll.SegmentID{Medium: atoll.MediumID(be.Uint64(p)), Ordinal: atoll.Ordinal(be.Uint32(p[8:])), Copyset: atoll.CopysetID(be.Uint32(p[12:]))},
			Block:   atoll.BlockNo(be.Uint32(p[16:])), Blocks: atoll.BlockNo(be.Uint32(p[20:])),
		}
		l.Extents, covered, p = append(l.Extents, e), covered+uint64(e.Blocks), p[extentBytes:]
	}
	if covered != uint64(pages) {
		return volume.Located{}, fmt.Errorf("extents of %d blocks for %d pages: %w", covered, pages, atoll.ErrCorrupt)
	}
	l.Checks = make([]uint16, pages)
	for i := range l.Checks {
		l.Checks[i] = be.Uint16(p[2*i:])
	}
	return l, nil
}
