package locate

import (
	"context"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// MinBytes is the size from which a read is worth locating. The primary's cache keeps smaller ones.
	MinBytes = 256 << 10

	// maxSkips bounds how many reads are forwarded without asking after a run of failures.
	maxSkips = 16
	// fetchWait bounds the read of a piece from nodes that are busy. Silent ones are given up sooner.
	fetchWait = 3 * atoll.RequestTimeout
)

// Reader reads for one user of a medium, on the word of one primary. Its methods may be called concurrently.
type Reader struct {
	client  *Client
	process atoll.UUID
	dial    Dialer

	failures atomic.Int64 // So many reads in a row have failed.
	skips    atomic.Int64 // So many reads are still to be forwarded without a try.
}

// Reader returns one for a primary, without connecting to it.
func (c *Client) Reader(primary catalog.Process, dial Dialer) *Reader {
	return &Reader{client: c, process: primary.ID, dial: dial}
}

func (r *Reader) connection() *connection { return r.client.connectionTo(r.process, r.dial) }

// Connect returns once there is a connection to the primary. The other methods connect as needed.
func (r *Reader) Connect(ctx context.Context) error { return r.connection().await(ctx) }

// ShouldTry reports whether to call Read for the next read, in view of recent failures. The Reader may be nil.
func (r *Reader) ShouldTry() bool { return r != nil && r.skips.Add(-1) < 0 }

// Read locates a range and fetches it. The piece is shorter only at the end of a file. After false, the caller
// forwards the read.
func (r *Reader) Read(ctx context.Context, request Request, buf []byte) (Piece, bool) {
	p, err := r.connection().call(ctx, request)
	if err != nil || p.Size > request.Size || !r.Fetch(ctx, p, buf) {
		r.skips.Store(min(r.failures.Add(1)-1, maxSkips))
		return Piece{}, false
	}
	r.failures.Store(0)
	return p, true
}

// Fetch reads and verifies the pages of a piece, and reports whether buf has them now. See BufferSize.
func (r *Reader) Fetch(ctx context.Context, p Piece, buf []byte) bool {
	if p.Runs == nil || p.bufferSize() > len(buf) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	for _, run := range p.Runs {
		size := len(run.Checks) * atoll.BlockSize
		if err := run.Read(ctx, r.client.nodes, buf[:size], run.At); err != nil {
			r.client.log.DebugContext(ctx, "replica not read; forwarding", "err", err)
			return false
		}
		buf = buf[size:]
	}
	return true
}

// Forward delivers a request with the flag Forward. The Source may get it twice.
func (r *Reader) Forward(ctx context.Context, handle atoll.UUID, off int64, size int) error {
	request := Request{Handle: handle, Off: off, Size: size, Flags: Forward}
	_, err := r.connection().call(ctx, request)
	if err == errDisconnected {
		_, err = r.connection().call(ctx, request)
	}
	return err
}
