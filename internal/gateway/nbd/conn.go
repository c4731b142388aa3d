package nbd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
)

const (
	// requestCost is what a request counts against the byte budget besides its
	// payload, so that a flood of small ones is bounded too.
	requestCost = 4096
	// maxSkip is the longest refused payload that is read away; a client that
	// announces more is cut off.
	maxSkip = 64 << 20
	// hurryGrace is the grace of a lost connection's requests once another
	// client wants the export.
	hurryGrace = 250 * time.Millisecond
	// socketBytes is the size asked for the buffers of Unix sockets.
	socketBytes = 4 << 20
)

// conn is one connection: first its negotiation, then its requests.
type conn struct {
	s       *Server
	id      uint64
	peer    string
	since   time.Time
	raw     *socket // never changed
	tlsMode TLSMode
	ctx     context.Context
	cancel  context.CancelFunc

	// Used by the negotiation, fixed after it.
	nc       net.Conn // raw, or TLS over it
	tls      bool
	noZeroes bool
	neg      negotiation
	unhold   func() // It ends the last Peer.Hold, and only the handshake uses it.
	export   string
	opened   Device        // what Exports gave
	dev      Device        // opened, or what is in it behind limit
	limit    *qos.Throttle // nil if opened has none
	readOnly bool
	durable  bool     // Every change has FUA (durable.go).
	contexts []string // the index is the id
	share    *share   // nil if the client has not asked for one

	// Requests. The holder of the token owns in, workers and err.
	in        input
	workers   int
	err       error
	token     chan struct{} // closed when the stream has ended
	idle      atomic.Int32  // workers that wait for the token
	wg        sync.WaitGroup
	inFlight  atomic.Int64
	budget    connBudget
	clients   *clients    // whose share of the server's memory it draws on
	quota     *quota      // its device's part of that; nil without a budget
	chunk     *grant      // which small requests join; as in
	overQuota atomic.Bool // the reader waits for quota
	receiving atomic.Bool // the payload of a request with a grant
	arriving  atomic.Bool // A write has begun to arrive, and inFlight does not count it yet.
	out       replies
	writes    writeQueue
	paces     [2]pace       // of reads and writes
	lone      loner         // as in
	held      atomic.Uint64 // odd while the reader carries out a request (inline.go)
	seen      uint64        // of held, by the watchdog

	requests, readBytes, wroteBytes atomic.Uint64
	wrote, failed                   atomic.Bool // See stale.go.

	mu struct {
		sync.Mutex // guards what other goroutines see of the negotiation's results
		export     string
		dev        Device
		tls, gone  bool
		plain      bool // See Server.plainClients.
		stall      stall
		dropped    bool // to make way for another client
	}
	stopped chan struct{} // closed when the stream has ended
	hurried chan struct{} // takes one wish to end soon
	ended   chan struct{} // closed when no request runs any more, nor will
}

// newConn makes the state of a connection.
func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{
		s: s, id: s.nextID.Add(1), since: time.Now(), raw: newSocket(nc), tlsMode: s.o.TLSMode,
		token: make(chan struct{}, 1), stopped: make(chan struct{}),
		hurried: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	c.nc, c.clients = c.raw, &s.own
	peer := peerOf(nc)
	if tc, ok := nc.(*tls.Conn); ok { // the raw one below it can be closed without a word
		state := tc.ConnectionState()
		peer.TLS, c.tls, c.raw, c.nc = &state, true, newSocket(tc.NetConn()), tc
		c.mu.tls, c.clients = true, &s.forwarded
	}
	peer.Left, peer.Hold = c.raw.left, c.holdRight
	if a := nc.RemoteAddr(); a != nil {
		c.peer = a.Network() + ":" + a.String()
	}
	ctx := WithPeer(s.ctx, peer)
	if s.o.ConnContext != nil {
		ctx = s.o.ConnContext(ctx, nc)
	}
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.budget.init(s.o.MaxBytes)
	if u, ok := nc.(*net.UnixConn); ok {
		if s.o.PlainUnix {
			c.tlsMode = TLSNone
		}
		u.SetReadBuffer(socketBytes)
		u.SetWriteBuffer(socketBytes)
	}
	return c
}

// upgrade continues the negotiation over TLS, from scratch (N5).
func (c *conn) upgrade(tc *tls.Conn) {
	c.nc, c.tls, c.neg = tc, true, negotiation{}
	c.share.free()
	c.share = nil
	p, _ := PeerOf(c.ctx)
	state := tc.ConnectionState()
	p.TLS = &state
	c.ctx = WithPeer(c.ctx, p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.tls = true
}

// attach gives the connection its device.
func (c *conn) attach(asked string, dev Device, info Info) {
	c.export, c.opened, c.dev, c.readOnly = info.Name, dev, dev, info.ReadOnly
	c.durable = info.Durable && !c.neg.cached
	c.quota = c.clients.join(dev)
	if l, ok := dev.(*limited); ok { // one wait for a request, not for each of its parts
		c.dev, c.limit = l.Device, l.q
	}
	if c.neg.structured && c.neg.metaName == asked {
		c.contexts = c.neg.contexts
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.export, c.mu.dev = info.Name, dev
	c.mu.plain = !c.readOnly && c.clients == &c.s.own && (c.neg.session == nil || !c.neg.session.Recorded)
}

// detach gives the device back.
func (c *conn) detach() {
	if c.opened != nil {
		c.clients.leave(c.opened)
		c.s.o.Exports.Release(c.opened)
	}
}

// info describes the connection for a console.
func (c *conn) info() ConnInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return ConnInfo{
		ID: c.id, Peer: c.peer, Export: c.mu.export, TLS: c.mu.tls, Since: c.since, Forwarded: c.clients == &c.s.forwarded,
		InFlight: int(c.inFlight.Load()), Requests: c.requests.Load(),
		ReadBytes: c.readBytes.Load(), WrittenBytes: c.wroteBytes.Load(),
	}
}

// isGone reports whether the client has left while the device was in use. What it sent
// before may not have been read yet, not even begun to be.
func (c *conn) isGone(dev Device) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.dev == dev && (c.mu.gone || c.raw.left())
}

// hurry asks for the end of a connection that is gone and reports whether it
// came before the context's end.
func (c *conn) hurry(ctx context.Context) bool {
	select {
	case c.hurried <- struct{}{}:
	default:
	}
	select {
	case <-c.ended:
		return true
	case <-ctx.Done():
		return false
	}
}

// transmit serves requests until the client leaves, and returns when none runs
// any more. The error is nil after a DISC.
func (c *conn) transmit() error {
	c.in.init(c.nc)
	c.lone.init(c.nc, &c.s.waiting)
	c.out.init(c.nc, &c.inFlight)
	c.workers = 1
	c.wg.Go(func() { c.work(true) })
	<-c.stopped
	c.mu.Lock()
	c.mu.gone = true
	c.mu.Unlock()
	c.s.wg.Go(func() {
		c.wg.Wait()
		close(c.ended)
	})
	c.awaitEnd()
	c.lone.close()
	return c.err
}

// awaitEnd lets the requests of a connection that has left end by themselves
// for a while, then cancels them.
func (c *conn) awaitEnd() {
	timer := time.NewTimer(c.s.o.Grace)
	defer timer.Stop()
	for {
		select {
		case <-c.ended:
			return
		case <-c.hurried:
			timer.Reset(min(hurryGrace, c.s.o.Grace))
		case <-timer.C:
			c.cancel()
			c.raw.Close()
			<-c.ended
			return
		}
	}
}

// work takes turns at reading requests and carries out what it read.
func (c *conn) work(leading bool) {
	for {
		if !leading {
			c.idle.Add(1)
			_, ok := <-c.token
			c.idle.Add(-1)
			if !ok {
				return
			}
		}
		leading = false
		if c.in.dry() {
			if !c.flushWatched() {
				continue
			}
			c.lone.await(c.inFlight.Load() == 0)
		}
		r, err := c.next()
		if err != nil {
			c.stopReading(err)
			return
		}
		if c.keeps(r) {
			held := c.hold()
			c.run(r)
			if c.lone.sure() && c.lone.more() {
				c.lone.note(false)
			}
			c.finishLater(r)
			if leading = c.letGo(held); !leading {
				c.lone.doubt()
				c.flushReplies() // the new reader may be waiting for the client already
			}
			continue
		}
		if c.batches(r) {
			if leading = !c.queueWrite(r); !leading {
				c.pass()
				c.runBatches()
			}
			continue
		}
		c.pass()
		c.run(r)
		c.finish(r)
	}
}

// stopReading ends the stream; the other workers end when they are idle.
func (c *conn) stopReading(err error) {
	if !errors.Is(err, errEnd) && !errors.Is(err, io.EOF) {
		c.err = err
		c.raw.Close()
	}
	close(c.stopped)
	close(c.token)
	c.flushReplies()
}

// pass hands the token to a worker that waits, or to a new one.
func (c *conn) pass() {
	if c.idle.Load() > 0 || c.workers >= c.s.o.MaxRequests {
		c.token <- struct{}{}
		return
	}
	c.workers++
	c.wg.Go(func() { c.work(true) })
}

// next reads one request with its payload. The errors end the stream: errEnd
// after DISC, io.EOF when the client closed between requests.
func (c *conn) next() (*request, error) {
	p, err := c.in.take(requestBytes)
	if err != nil {
		return nil, err
	}
	h, ok := parseHeader(p)
	if !ok {
		return nil, fmt.Errorf("read request: bad magic: %w", atoll.ErrInvalid)
	}
	if h.typ == cmdDisconnect {
		return nil, errEnd
	}
	r := newRequest(h)
	if h.typ == cmdShared && c.share != nil {
		r.code, r.why = c.share.take(r)
	}
	if r.code == 0 {
		r.code, r.why = c.check(r.header)
	}
	r.cost = requestCost
	if r.code == 0 && (h.typ == cmdRead || h.typ == cmdWrite) {
		r.cost += int64(h.n)
	}
	if err := c.reserve(r); err != nil {
		r.free()
		return nil, err
	}
	if h.typ == cmdWrite {
		c.arriving.Store(true)
		defer c.arriving.Store(false)
		if err := c.readPayload(r); err != nil {
			c.budget.release(r.cost)
			r.free()
			return nil, err
		}
	}
	c.lone.note(c.inFlight.Add(1) == 1 && c.in.a == c.in.b && (h.typ == cmdFlush || h.n <= inlineBytes))
	c.noteRequest(r)
	c.requests.Add(1)
	r.start = time.Now()
	return r, nil
}

// readPayload reads a write's payload into buffers, or away if the request is
// refused (N1).
func (c *conn) readPayload(r *request) error {
	if r.grant != nil {
		c.receiving.Store(true)
		defer c.receiving.Store(false)
	}
	if r.code == 0 {
		for rest := int(r.n); rest > 0; {
			p := r.alloc(rest)
			rest -= len(p)
			if err := c.in.read(p); err != nil {
				return noEOF(err)
			}
		}
		return nil
	}
	if r.n > maxSkip {
		return fmt.Errorf("read request: write of %d bytes: %w", r.n, atoll.ErrTooLarge)
	}
	return noEOF(c.in.skip(int(r.n)))
}

// noEOF turns an end of the stream within a request into an error.
func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// connBudget bounds the bytes in flight (N2). One goroutine at a time acquires.
type connBudget struct {
	limit   int64
	used    atomic.Int64
	waiting atomic.Bool
	room    chan struct{}
}

func (b *connBudget) init(limit int64) {
	b.limit, b.room = limit, make(chan struct{}, 1)
}

// try takes n bytes if there is room for them; alone, any n has room.
func (b *connBudget) try(n int64) bool {
	used := b.used.Load()
	if used != 0 && used+n > b.limit {
		return false
	}
	b.used.Add(n)
	return true
}

// acquire waits for room for n bytes.
func (b *connBudget) acquire(ctx context.Context, n int64) error {
	for {
		if b.try(n) {
			return nil
		}
		b.waiting.Store(true)
		if b.try(n) {
			b.waiting.Store(false)
			return nil
		}
		select {
		case <-b.room:
		case <-ctx.Done():
			return fmt.Errorf("read request: %w", context.Cause(ctx))
		}
	}
}

// release gives n bytes back.
func (b *connBudget) release(n int64) {
	b.used.Add(-n)
	if b.waiting.Load() && b.waiting.Swap(false) {
		select {
		case b.room <- struct{}{}:
		default:
		}
	}
}

const (
	// inputBytes is how much is read ahead while requests are small.
	inputBytes = 64 << 10
	// directBytes is from where a payload's rest is read without a copy.
	directBytes = 16 << 10
)

// input reads requests: small ones many at a time, large payloads straight to
// where they belong. After a large payload it reads ahead little, so that the
// next one is not copied either.
type input struct {
	r     io.Reader
	buf   []byte
	a, b  int // what is buffered
	ahead int // how much to read ahead

	moved atomic.Uint64 // grows with every read from r
}

func (in *input) init(r io.Reader) {
	in.r, in.buf, in.ahead = r, make([]byte, inputBytes), inputBytes
}

// take returns the next n bytes, which stay valid until the next call. n is at
// most a few hundred. io.EOF means that there was not one byte more.
func (in *input) take(n int) ([]byte, error) {
	if err := in.fill(n); err != nil {
		return nil, err
	}
	in.a += n
	return in.buf[in.a-n : in.a], nil
}

// dry reports whether the next request is not all there, so that taking it may
// wait for the client.
func (in *input) dry() bool {
	there := in.b - in.a - requestBytes
	if there < 0 {
		return true
	}
	h, _ := parseHeader(in.buf[in.a:in.b])
	return h.typ == cmdWrite && uint64(h.n) > uint64(there)
}

// fill buffers at least n bytes.
func (in *input) fill(n int) error {
	if in.b-in.a >= n {
		return nil
	}
	in.b = copy(in.buf, in.buf[in.a:in.b])
	in.a = 0
	for in.b < n {
		m, err := in.r.Read(in.buf[in.b:max(in.ahead, n)])
		in.b += m
		in.moved.Add(1)
		if err != nil && in.b < n {
			if in.b > 0 {
				return noEOF(err)
			}
			return err
		}
	}
	return nil
}

// read fills p.
func (in *input) read(p []byte) error {
	in.ahead = inputBytes
	if len(p) > inputBytes {
		in.ahead = requestBytes
	}
	for {
		n := copy(p, in.buf[in.a:in.b])
		in.a += n
		p = p[n:]
		if len(p) == 0 {
			return nil
		}
		if len(p) >= directBytes {
			_, err := io.ReadFull((*unbuffered)(in), p)
			return err
		}
		if err := in.fill(1); err != nil {
			return err
		}
	}
}

// unbuffered reads past the buffer.
type unbuffered input

func (in *unbuffered) Read(p []byte) (int, error) {
	n, err := in.r.Read(p)
	in.moved.Add(1)
	return n, err
}

// skip reads n bytes away.
func (in *input) skip(n int) error {
	for n > 0 {
		if err := in.fill(1); err != nil {
			return err
		}
		m := min(n, in.b-in.a)
		in.a += m
		n -= m
	}
	return nil
}
