package wire

import (
	"context"
	"fmt"
	"io"
	"math/bits"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// This file lets several cores encrypt and decrypt the large payloads of one connection (L10). Both ends use it alike.

const (
	// maxStripes is how many stripes a header can name.
	maxStripes = 16
	// defaultStripeBytes is the size of the smallest payload that goes to a stripe.
	defaultStripeBytes = 64 << 10
	// A piece of an append is pieceFactor times as large.
	pieceFactor = 4
	// pieceTimeout bounds the wait for a piece. By then its sender has given up the request.
	pieceTimeout = 3 * atoll.RequestTimeout
)

// StripesFor returns how many stripes suit a process with so many cores. One stripe carries about 5 Gbit/s.
func StripesFor(cores int) int {
	if cores < 4 {
		return 0
	}
	return min(cores, 8)
}

// stripeMask has a bit for each stripe that carries a piece of a payload.
type stripeMask uint16

// after returns the mask's next stripe after the given one, in cyclic order. The first comes after -1.
func (m stripeMask) after(stripe int) int {
	if higher := m >> (stripe + 1); higher != 0 {
		return stripe + 1 + bits.TrailingZeros16(uint16(higher))
	}
	return bits.TrailingZeros16(uint16(m))
}

// inline returns how many bytes of a frame's payload follow its body. An append always keeps its first block there, so
// that the rest fits buffers whose size is a power of two.
func (h *header) inline() int {
	switch {
	case h.stripes == 0:
		return h.payload
	case h.method == mAppend:
		return min(h.payload, atoll.BlockSize)
	}
	return 0
}

// stripe is a further connection that carries only pieces of payloads.
type stripe struct {
	out    sender
	pieces chan piece // It is unbuffered, so a stripe reads one piece ahead.
	err    error      // The stripe has ended with this error once pieces is closed.
	stop   context.CancelFunc
}

// piece is a frame that a stripe has received and checked.
type piece struct {
	header
	buf *host.Buffer
}

// stripes holds the stripes of one end of a connection. Its methods may be called concurrently.
type stripes struct {
	stripeOwner
	ctx    context.Context // It ends with the connection.
	wg     sync.WaitGroup
	all    [maxStripes]atomic.Pointer[stripe]
	ending chan struct{} // It is closed when no more pieces will be queued.

	mu sync.Mutex // mu orders the start of goroutines before the closing of ending.
}

// stripeOwner is what stripes need of their connection.
type stripeOwner struct {
	metrics    *Metrics
	sent       *meter          // It may be nil.
	pieceBytes int             // Appends are sent in pieces of this size.
	stall      time.Duration   // Unless it is 0, a write may take this long.
	heard      func(bytes int) // It is called for all that arrives.
	written    func(cost int)  // It is called with the cost of the pieces that were written.
	broken     func(error)     // It is called when a write fails.
}

func newStripes(ctx context.Context, owner stripeOwner) *stripes {
	return &stripes{stripeOwner: owner, ctx: ctx, ending: make(chan struct{})}
}

// spawn runs fn in a goroutine that close waits for. It reports false, and does nothing, after close.
func (ss *stripes) spawn(fn func()) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	select {
	case <-ss.ending:
		return false
	default:
		ss.wg.Go(fn)
		return true
	}
}

// add takes over a connection as the stripe with an index, unless it reports false. A stripe that had the index is one
// whose handshake the client has given up. When the stripe is closed, ended receives the reason why it could not be read any more.
func (ss *stripes) add(index int, raw, stream net.Conn, ended func(error)) bool {
	s := &stripe{pieces: make(chan piece)}
	s.out.wake, s.out.metrics, s.out.meter = make(chan struct{}, 1), ss.metrics, ss.sent
	s.out.start(stream)
	ctx, stop := context.WithCancel(ss.ctx)
	s.stop = stop
	if !ss.spawn(func() { ended(ss.run(ctx, s, raw)) }) {
		stop()
		return false
	}
	if old := ss.all[index].Swap(s); old != nil {
		old.stop()
	}
	return true
}

// run serves a stripe until it ends.
func (ss *stripes) run(ctx context.Context, s *stripe, raw net.Conn) error {
	var wg sync.WaitGroup
	wg.Go(func() { ss.write(ctx, s) })
	wg.Go(func() {
		<-ctx.Done()
		raw.Close()
	})
	s.err = ss.receive(ctx, s)
	close(s.pieces)
	s.stop()
	wg.Wait()
	return s.err
}

// write is a stripe's writing goroutine. It sends what is queued before it lets the stripe end.
func (ss *stripes) write(ctx context.Context, s *stripe) {
	defer s.stop()
	defer s.out.close()
	for last := false; !last; {
		select {
		case <-ctx.Done():
			return
		case <-ss.ending:
			last = true
		case <-s.out.wake:
		}
		if ss.stall > 0 {
			s.out.conn.SetWriteDeadline(time.Now().Add(ss.stall))
		}
		cost, err := s.out.flush()
		ss.written(cost)
		if err != nil {
			ss.broken(err)
			return
		}
	}
}

// receive reads pieces until the stripe ends, which is always an error.
func (ss *stripes) receive(ctx context.Context, s *stripe) error {
	r := newFrameReader(heardReader{s.out.conn, ss.heard})
	for {
		h, _, err := r.frame()
		if err != nil {
			return err
		}
		if h.payload == 0 || h.stripes != 0 {
			return fmt.Errorf("%v is no piece: %w", h.method, atoll.ErrCorrupt)
		}
		buf, err := r.readPayload(&h)
		if err != nil {
			return err
		}
		select {
		case s.pieces <- piece{h, buf}:
		case <-ctx.Done():
			buf.Release()
			return net.ErrClosed
		}
	}
}

// heardReader reports the bytes that it reads.
type heardReader struct {
	io.Reader
	heard func(bytes int)
}

func (r heardReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		r.heard(n)
	}
	return n, err
}

// check returns an error unless a frame may name its stripes.
func (ss *stripes) check(h *header) error {
	for m := h.stripes; m != 0; m &= m - 1 {
		if index := m.after(-1); ss.all[index].Load() == nil {
			return fmt.Errorf("%v on stripe %d, which is not connected: %w", h.method, index, atoll.ErrCorrupt)
		}
	}
	return nil
}

// send queues the part of a frame's payload that is not inline, and returns what is left for the connection itself.
// The caller holds the lock of the connection's queue, so pieces have the order of their frames.
func (ss *stripes) send(h *header, it item) item {
	if h.method != mAppend {
		ss.queue(h.stripes.after(-1), h, h.payload, it)
		return item{}
	}
	index := -1
	for at := h.inline(); at < h.payload; at += ss.pieceBytes {
		index = h.stripes.after(index)
		ss.queue(index, h, min(ss.pieceBytes, h.payload-at), item{vec: it.vec.Retain(), skip: at})
	}
	return it
}

// queue gives one piece of a frame to a stripe.
func (ss *stripes) queue(index int, of *header, size int, it item) {
	out := &ss.all[index].Load().out
	frame := out.begin(0)
	if frame == nil { // The peer ends the connection when it misses the piece.
		it.size = size
		release([]item{it})
		return
	}
	out.commitItem(frame, &header{method: of.method, reply: of.reply, id: of.id, sum: of.sum, dataCRC: of.dataCRC, payload: size}, it)
	out.signal()
}

// take waits for a stripe's next piece, which must belong to a frame and have from minSize to maxSize bytes.
func (ss *stripes) take(index int, of *header, minSize, maxSize int) (*host.Buffer, error) {
	s := ss.all[index].Load()
	timeout := time.NewTimer(pieceTimeout)
	defer timeout.Stop()
	select {
	case <-timeout.C:
		return nil, fmt.Errorf("stripe %d: no piece for %v: %w", index, pieceTimeout, atoll.ErrTimeout)
	case p, ok := <-s.pieces:
		if !ok {
			return nil, fmt.Errorf("stripe %d: %w", index, s.err)
		}
		belongs := p.method == of.method && p.id == of.id && p.sum == of.sum && p.dataCRC == of.dataCRC
		if !belongs || p.payload < minSize || p.payload > maxSize {
			p.buf.Release()
			return nil, fmt.Errorf("stripe %d: %d bytes of %v %d out of place: %w", index, p.payload, p.method, p.id, atoll.ErrCorrupt)
		}
		return p.buf, nil
	}
}

// takeWhole returns the payload of a frame other than an append.
func (ss *stripes) takeWhole(h *header) (*host.Buffer, error) {
	return ss.take(h.stripes.after(-1), h, h.payload, h.payload)
}

// takeRest adds the pieces of an append to its first block.
func (ss *stripes) takeRest(h *header, vec *host.Vec) error {
	for index := -1; vec.Size() < h.payload; {
		index = h.stripes.after(index)
		buf, err := ss.take(index, h, atoll.BlockSize, h.payload-vec.Size())
		if err != nil {
			return err
		}
		vec.Add(buf, buf.Bytes())
		buf.Release()
	}
	return nil
}

// close sends the queued pieces unless the connection has ended, closes the stripes and waits for them.
func (ss *stripes) close() {
	ss.mu.Lock()
	close(ss.ending)
	ss.mu.Unlock()
	ss.wg.Wait()
}
