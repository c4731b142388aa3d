package nbd

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/export"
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
