package locate

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A gateway asks a primary where a range is stored, to read it from a replica. The connection is between
// members, TLS protects it, and its ALPN name "atoll-locate/2" carries the version. Answers come in any
// order. All numbers are big-endian.
//
//	request:
//	  tag (64 bits), volume id (64), handle (128), item (64), offset (64), bytes (32),
//	  flags (8): 1 keeps the access time, 2 forwards
//	answer:
//	  tag (64), piece
//	piece:
//	  number of runs (16): up to 16; 0 is a refusal, and ends the piece
//	  bytes to skip in the first page (16), bytes of content (32); both add up to at most 8 MiB
//	  each run: offset in the volume (64), pages (16), number of extents (32)
//	    each extent: medium (64), ordinal (32), copyset (32), first block (32),
//	      blocks (32); in a hole, all but blocks are 0
//	    each page: check bits (16)
//
//	gateway  volume id  handle                            item
//	NBD      its id     the connection's attachment id    its generation
//	mount    0          "handle" in the first line        the kernel's node
//	S3       0          Atoll-S3-Locate in the answer     0
//
// A forwarded S3 GET has the header "Atoll-S3-Locate: atoll-locate/2". If the answer has a handle there,
// Atoll-S3-Length replaces Content-Length, and the body begins with the first piece. Unless that covers the
// content, each request with flag 2 adds its bytes to the body, which ends with the request that reaches the
// content's end. Offsets count from the content's start.
const (
	// ALPN names the protocol among servers.
	ALPN = "atoll-locate/2"
	// MaxRuns and MaxBytes bound a Piece.
	MaxRuns, MaxBytes = 16, 8 << 20

	requestBytes = 53
)

// Flags modify a Request.
type Flags uint8

const (
	// KeepAtime leaves a file's access time.
	KeepAtime Flags = 1 << iota
	// Forward asks for no locations, but for the bytes themselves in the gateway's own protocol.
	Forward
)

// Request asks for a range of something that the gateway has open at the primary.
type Request struct {
	Volume atoll.MediumID
	Handle atoll.UUID
	Item   uint64
	Off    int64
	Size   int
	Flags  Flags
}

func (r Request) encode(tag uint64) []byte {
	be := binary.BigEndian
	p := be.AppendUint64(make([]byte, 0, requestBytes), tag)
	p = append(be.AppendUint64(p, uint64(r.Volume)), r.Handle[:]...)
	p = be.AppendUint64(be.AppendUint64(p, r.Item), uint64(r.Off))
	return append(be.AppendUint32(p, uint32(r.Size)), byte(r.Flags))
}

func readRequest(in io.Reader) (tag uint64, r Request, err error) {
	be, p := binary.BigEndian, make([]byte, requestBytes)
	if _, err := io.ReadFull(in, p); err != nil {
		return 0, r, err
	}
	r = Request{
		Volume: atoll.MediumID(be.Uint64(p[8:])), Handle: atoll.UUID(p[16:32]), Item: be.Uint64(p[32:]),
		Off: int64(be.Uint64(p[40:])), Size: int(be.Uint32(p[48:])), Flags: Flags(p[52]),
	}
	tooLarge := r.Flags != Forward && r.Size > MaxBytes
	if r.Off < 0 || r.Size < 0 || tooLarge || r.Flags > Forward {
		return 0, r, fmt.Errorf("locate %d bytes at %d with flags %d: %w", r.Size, r.Off, r.Flags, atoll.ErrInvalid)
	}
	return be.Uint64(p), r, nil
}

// Piece says where Size bytes are stored, which begin Skip bytes into the first run. The zero Piece is a refusal.
type Piece struct {
	Skip, Size int
	Runs       []volume.LocatedRun
}

// BufferSize returns the length of the whole pages that size bytes at off touch.
func BufferSize(off int64, size int) int {
	return (int(off%atoll.BlockSize) + size + atoll.BlockSize - 1) / atoll.BlockSize * atoll.BlockSize
}

func (p Piece) bufferSize() int { return BufferSize(int64(p.Skip), p.Size) }

// AppendTo encodes p.
func (p Piece) AppendTo(out []byte) []byte {
	be := binary.BigEndian
	out = be.AppendUint16(out, uint16(len(p.Runs)))
	if len(p.Runs) > 0 {
		out = be.AppendUint32(be.AppendUint16(out, uint16(p.Skip)), uint32(p.Size))
	}
	for _, r := range p.Runs {
		out = r.AppendTo(be.AppendUint16(be.AppendUint64(out, uint64(r.At)), uint16(len(r.Checks))))
	}
	return out
}

// ReadPiece returns a refusal, or a piece whose runs cover its pages exactly.
func ReadPiece(in io.Reader) (p Piece, err error) {
	be, head := binary.BigEndian, make([]byte, 10)
	if _, err := io.ReadFull(in, head[:2]); err != nil || be.Uint16(head) == 0 {
		return p, err
	}
	if _, err := io.ReadFull(in, head[2:8]); err != nil {
		return p, err
	}
	count, skip, size := be.Uint16(head), be.Uint16(head[2:]), be.Uint32(head[4:])
	if count > MaxRuns || skip >= atoll.BlockSize || size == 0 || size > MaxBytes-uint32(skip) {
		return p, fmt.Errorf("a piece of %d runs has %d bytes after %d: %w", count, size, skip, atoll.ErrCorrupt)
	}
	p.Skip, p.Size = int(skip), int(size)
	left := p.bufferSize() / atoll.BlockSize
	for range count {
		if _, err := io.ReadFull(in, head); err != nil {
			return Piece{}, err
		}
		r, pages := volume.LocatedRun{At: int64(be.Uint64(head))}, int(be.Uint16(head[8:]))
		if r.Located, err = volume.ReadLocated(in, uint32(min(pages, left))); err != nil {
			return Piece{}, err
		}
		if r.At < 0 || pages == 0 || len(r.Checks) != pages {
			return Piece{}, fmt.Errorf("a run of %d pages at %d has %d located: %w", pages, r.At, len(r.Checks), atoll.ErrCorrupt)
		}
		p.Runs, left = append(p.Runs, r), left-pages
	}
	if left != 0 {
		return Piece{}, fmt.Errorf("%d pages of a piece are not located: %w", left, atoll.ErrCorrupt)
	}
	return p, nil
}
