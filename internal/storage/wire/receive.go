package wire

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// receive reads answers until the connection ends.
func (c *conn) receive() error {
	for {
		if len(c.done) > 0 && (c.br.Buffered() < headerSize || len(c.done) >= 64) {
			c.handBack()
		}
		if err := c.receiveOne(); err != nil {
			c.handBack()
			return err
		}
	}
}

// handBack returns finished appends in one pass.
func (c *conn) handBack() {
	for i, a := range c.done {
		if !a.Received() {
			a.Done <- a
		}
		c.done[i] = nil
	}
	c.done = c.done[:0]
}

func (c *conn) receiveOne() error {
	h, body, err := c.frame()
	if err != nil {
		return err
	}
	if !h.reply {
		return fmt.Errorf("a %v that is not a reply: %w", h.method, atoll.ErrCorrupt)
	}
	if h.method == mPart {
		return c.receipt(h.id, body)
	}
	if h.method == mPing && len(body) >= offerSize {
		c.link.offered.Store(int64(le.Uint32(body)))
	}
	if h.stripes != 0 {
		return c.receiveStriped(&h, body)
	}
	k := c.claim(&h)
	if k == nil {
		_, err = c.br.Discard(h.payload)
		return err
	}
	if k.app != nil {
		err = k.res.decode(h.method, body)
		c.finishAppend(k, err)
		return err
	}
	return c.receiveResult(k, &h, body)
}

// receiveStriped takes an answer whose payload is on a stripe. It claims the call only when it has the payload, so that
// a caller who gives up never waits for a stripe.
func (c *conn) receiveStriped(h *header, body []byte) error {
	if h.payload == 0 {
		return fmt.Errorf("answer to %v names stripes, but has no payload: %w", h.method, atoll.ErrCorrupt)
	}
	if err := c.stripes.check(h); err != nil {
		return err
	}
	buf, err := c.stripes.takeWhole(h)
	if err != nil {
		return err
	}
	k := c.claim(h)
	if k == nil {
		buf.Release()
		return nil
	}
	fatal := k.res.decode(h.method, body)
	if k.method == mRead && len(k.dst) != h.payload {
		fatal = fmt.Errorf("%d bytes for a read of %d: %w", h.payload, len(k.dst), atoll.ErrCorrupt)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	k.buf, k.err = buf, k.res.err
	if fatal != nil {
		k.err = c.unreachable(fatal)
	}
	c.finishLocked(k)
	return fatal
}

// frameReader reads frames at either end of a connection. It leaves their payloads in br.
type frameReader struct {
	br   *bufio.Reader
	hdr  [headerSize]byte
	body []byte
}

func newFrameReader(r io.Reader) *frameReader { return &frameReader{br: bufio.NewReader(r)} }

// frame reads a header and a body, which is valid until the next frame.
func (r *frameReader) frame() (header, []byte, error) {
	if _, err := io.ReadFull(r.br, r.hdr[:]); err != nil {
		return header{}, nil, err
	}
	h, err := decodeHeader(r.hdr[:])
	if err != nil {
		return h, nil, err
	}
	r.body, err = readBody(r.br, &h, r.body)
	return h, r.body[min(h.ext, len(r.body)):], err
}

// readPayload reads and checks a payload that follows its body.
func (r *frameReader) readPayload(h *header) (*host.Buffer, error) {
	buf := host.Alloc(h.payload)
	_, err := io.ReadFull(r.br, buf.Bytes())
	if err == nil && h.sum {
		if sum := checksum(buf.Bytes()); sum != h.dataCRC {
			err = fmt.Errorf("payload of %v has checksum %08x, sent %08x: %w", h.method, sum, h.dataCRC, atoll.ErrCorrupt)
		}
	}
	if err != nil {
		buf.Release()
		return nil, err
	}
	return buf, nil
}

// readBody reads and checks the body of a frame into p, which is grown if
// needed.
func readBody(br *bufio.Reader, h *header, p []byte) ([]byte, error) {
	if cap(p) < h.body {
		p = make([]byte, h.body, max(h.body, 512))
	}
	p = p[:h.body]
	if _, err := io.ReadFull(br, p); err != nil {
		return p, err
	}
	if h.body == 0 {
		return p, nil
	}
	if sum := checksum(p); sum != h.bodyCRC {
		return p, fmt.Errorf("body of %v has checksum %08x, sent %08x: %w", h.method, sum, h.bodyCRC, atoll.ErrCorrupt)
	}
	return p, nil
}

// claim finds the call that h answers; nil if nobody waits for it any more.
func (c *conn) claim(h *header) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := c.waitingLocked(h.id, h.method)
	if k != nil {
		k.state = receiving
	}
	return k
}

// waitingLocked returns the call with an id and method if it waits for its answer, or nil.
func (c *conn) waitingLocked(id uint64, m method) *call {
	index := uint32(id)
	if int64(index) >= int64(len(c.mu.calls)) {
		return nil
	}
	k := c.mu.calls[index]
	if k.id() != id || k.state != waiting || k.method != m {
		return nil
	}
	return k
}

func (c *conn) finishAppend(k *call, err error) {
	a := k.app
	a.Err, a.Queued, a.Commit = k.res.err, k.res.queued, k.res.commit
	if err != nil {
		a.Err = c.unreachable(err)
	}
	if a.Err == nil {
		k.node.completed(k.method)
	}
	c.link.o.metrics.called(k.method, a.Err, k.start)
	c.mu.Lock()
	c.freeLocked(k)
	c.mu.Unlock()
	c.done = append(c.done, a)
}

// receiveResult reads the rest of an answer that someone waits for. The
// returned error ends the connection.
func (c *conn) receiveResult(k *call, h *header, body []byte) error {
	var fatal error
	if h.method != mPing {
		fatal = k.res.decode(h.method, body)
	}
	err, left := k.res.err, 0
	if fatal == nil && h.payload > 0 {
		left, err, fatal = c.payload(k, h)
	} else if fatal == nil && err == nil && len(k.dst) > 0 {
		fatal = fmt.Errorf("answer to a read has no payload: %w", atoll.ErrCorrupt)
	}
	if fatal != nil {
		err = c.unreachable(fatal)
	}
	c.mu.Lock()
	k.err = err
	c.finishLocked(k)
	c.mu.Unlock()
	if fatal == nil && left > 0 {
		_, fatal = c.br.Discard(left)
	}
	return fatal
}

// payload reads the payload of an answer to where it is wanted. left is what
// remains to be skipped, because nobody waits for it any more.
func (c *conn) payload(k *call, h *header) (left int, err, fatal error) {
	p := k.dst
	if k.method == mRead && len(p) != h.payload {
		return 0, nil, fmt.Errorf("%d bytes for a read of %d: %w", h.payload, len(p), atoll.ErrCorrupt)
	}
	if p == nil {
		k.buf = host.Alloc(h.payload)
		p = k.buf.Bytes()
	}
	c.receiving = k
	n, fatal := io.ReadFull(c.br, p)
	c.receiving = nil
	if errors.Is(fatal, errDropped) {
		return h.payload - n, atoll.ErrTimeout, nil
	}
	if fatal != nil {
		return 0, nil, fatal
	}
	if sum := checksum(p); h.sum && sum != h.dataCRC {
		return 0, nil, fmt.Errorf("payload has checksum %08x, sent %08x: %w", sum, h.dataCRC, atoll.ErrCorrupt)
	}
	return 0, nil, nil
}

// wanted reports whether the call being received is still wanted.
func (c *conn) wanted() bool {
	if c.receiving == nil {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.receiving.dropped
}

// patient reads from the connection. A passed deadline, once hello is done, only
// means "look whether the call is still wanted".
type patient struct {
	c    *conn
	conn net.Conn
}

func (r *patient) Read(p []byte) (int, error) {
	for {
		n, err := r.conn.Read(p)
		if n > 0 {
			r.c.heard(n)
			return n, nil
		}
		if err == nil {
			continue
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) || !r.c.isUp() {
			return 0, err
		}
		r.conn.SetReadDeadline(time.Time{})
		if !r.c.wanted() {
			return 0, errDropped
		}
	}
}

func (c *conn) isUp() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.up
}
