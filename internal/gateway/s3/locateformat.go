package s3

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A gateway that forwards a GET offers to read the data from its own replica, by the header Atoll-S3-Locate.
// Its value "atoll-s3-locate/1" carries the version. The primary may answer with the status 101, the headers
// of its real answer, and that answer's status in Atoll-S3-Status. It then sends a piece, and another after
// each "n" from the gateway, which confirms the last. After an "s" it sends the content from the start of
// that piece to the end. The connection is between members. All numbers are big-endian.
//
//	piece:
//	  number of runs (16 bits): up to 16; after 0, the rest of the content follows
//	  bytes to skip in the first page (16), bytes of content (32)
//	  each run: offset in the volume (64), pages (16), and its extents and check
//	    bits, as in an answer of "atoll-locate/1"; a piece has up to 256 pages
const (
	locateProtocol = "atoll-s3-locate/1"

	nextPiece, streamRest = 'n', 's'
	maxPieceRuns          = 16
	maxPiecePages         = largeBuffer / atoll.BlockSize
)

// piece says where the next bytes of an object are stored. Without runs it is empty.
type piece struct {
	skip, size int
	runs       []fs.LocatedRun
}

// pages returns how many pages the content touches.
func (p piece) pages() int { return (p.skip + p.size + atoll.BlockSize - 1) / atoll.BlockSize }

func (p piece) encode() []byte {
	be := binary.BigEndian
	out := be.AppendUint16(nil, uint16(len(p.runs)))
	if len(p.runs) > 0 {
		out = be.AppendUint32(be.AppendUint16(out, uint16(p.skip)), uint32(p.size))
	}
	for _, r := range p.runs {
		out = r.AppendTo(be.AppendUint16(be.AppendUint64(out, uint64(r.At)), uint16(len(r.Checks))))
	}
	return out
}

// readPiece returns a piece that is empty, or whose runs cover its pages exactly.
func readPiece(in io.Reader) (p piece, err error) {
	be, head := binary.BigEndian, make([]byte, 10)
	if _, err := io.ReadFull(in, head[:2]); err != nil || be.Uint16(head) == 0 {
		return p, err
	}
	if _, err := io.ReadFull(in, head[2:8]); err != nil {
		return p, err
	}
	count, skip, size := be.Uint16(head), be.Uint16(head[2:]), be.Uint32(head[4:])
	if count > maxPieceRuns || skip >= atoll.BlockSize || size == 0 || size > largeBuffer-uint32(skip) {
		return p, fmt.Errorf("a piece of %d runs has %d bytes after %d: %w", count, size, skip, atoll.ErrCorrupt)
	}
	p.skip, p.size = int(skip), int(size)
	left := p.pages()
	for range count {
		if _, err := io.ReadFull(in, head); err != nil {
			return piece{}, err
		}
		r, pages := fs.LocatedRun{At: int64(be.Uint64(head))}, int(be.Uint16(head[8:]))
		if r.Located, err = volume.ReadLocated(in, uint32(min(pages, left))); err != nil {
			return piece{}, err
		}
		if r.At < 0 || pages == 0 || len(r.Checks) != pages {
			return piece{}, fmt.Errorf("a run of %d pages at %d has %d located: %w", pages, r.At, len(r.Checks), atoll.ErrCorrupt)
		}
		p.runs, left = append(p.runs, r), left-pages
	}
	if left != 0 {
		return piece{}, fmt.Errorf("%d pages of a piece are not located: %w", left, atoll.ErrCorrupt)
	}
	return p, nil
}
