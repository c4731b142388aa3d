package wire

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// partSize is the size of the body of PART without its nodes.
const partSize = 32

// part is the body of PART, which format.go draws.
type part struct {
	seg    atoll.SegmentID
	epoch  atoll.Epoch
	offset atoll.BlockNo
	first  int            // The payload begins with this block of the batch.
	route  []atoll.NodeID // The receiver comes first.
}

func (p *part) size() int { return partSize + 4*len(p.route) }

func (p *part) encode(b []byte) {
	putSegment(b, p.seg)
	le.PutUint64(b[16:], uint64(p.epoch))
	le.PutUint32(b[24:], uint32(p.offset))
	le.PutUint16(b[28:], uint16(p.first))
	le.PutUint16(b[30:], uint16(len(p.route)))
	for i, id := range p.route {
		le.PutUint32(b[partSize+4*i:], uint32(id))
	}
}

func (p *part) decode(b []byte) error {
	if len(b) < partSize {
		return shortBody(mPart, len(b))
	}
	nodes := int(le.Uint16(b[30:]))
	if nodes < 1 || nodes > atoll.MaxCopies || len(b) < partSize+4*nodes {
		return fmt.Errorf("parse body of %v: %d nodes in %d bytes: %w", mPart, nodes, len(b), atoll.ErrCorrupt)
	}
	*p = part{
		seg: getSegment(b), epoch: atoll.Epoch(le.Uint64(b[16:])), offset: atoll.BlockNo(le.Uint32(b[24:])),
		first: int(le.Uint16(b[28:])), route: make([]atoll.NodeID, nodes),
	}
	for i := range p.route {
		p.route[i] = atoll.NodeID(le.Uint32(b[partSize+4*i:]))
	}
	return nil
}

// receiptSize is the size of the body of an answer of type PART.
const receiptSize = 12

// These are the flags of a receipt.
const (
	receiptPending = 1 << 0 // The batch is not whole yet. Alone, this flag says that its forwarder makes progress.
	receiptRefused = 1 << 1 // The server had no memory to keep or to forward some parts.
)

// receipt is the body of an answer of type PART.
type receipt struct {
	spread time.Duration // This time passed from the first part to the last.
	flags  uint32
}

func (r receipt) has(flag uint32) bool { return r.flags&flag != 0 }

func encodeReceipt(b []byte, r receipt) {
	le.PutUint64(b, uint64(r.spread))
	le.PutUint32(b[8:], r.flags)
}

func decodeReceipt(b []byte) (receipt, error) {
	if len(b) < receiptSize {
		return receipt{}, shortBody(mPart, len(b))
	}
	return receipt{spread: time.Duration(le.Uint64(b)), flags: le.Uint32(b[8:])}, nil
}

// appendRange appends to dst the slices that hold size bytes of src, after the first skip.
func appendRange(dst, src [][]byte, skip, size int) [][]byte {
	for _, p := range src {
		from := min(skip, len(p))
		n := min(size, len(p)-from)
		if n > 0 {
			dst = append(dst, p[from:from+n])
		}
		skip, size = skip-from, size-n
	}
	return dst
}
