package wire

import (
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// receivePart reads a part, forwards it if its route goes on, and adds it to its batch.
func (c *session) receivePart(h *header, body []byte) error {
	var p part
	if err := p.decode(body); err != nil {
		return err
	}
	if !h.sum || h.payload == 0 || p.first*atoll.BlockSize+h.payload > maxPayload {
		return fmt.Errorf("part of %d bytes from block %d: %w", h.payload, p.first, atoll.ErrCorrupt)
	}
	c.hasParts.Store(true)
	var j job
	if err := c.payload(&j, h); err != nil {
		return err
	}
	defer j.buf.Release()
	refused := false
	if len(p.route) > 1 && !c.srv.batches.refused(&p) {
		if next, ok := c.srv.o.Forward(p.route[1]); ok {
			refused = c.srv.forward(next, p, j.buf, h.dataCRC)
		}
	}
	c.srv.batches.add(c, &p, j.buf, refused)
	if c.inflow.add(h.payload) {
		c.srv.batches.reportProgress(c.inflow)
	}
	return nil
}

// forward passes a part on to the second node of its route, or drops it if that would mean waiting. The checksum stays
// the sender's, so that the next node is not blamed for damage in this server. It reports whether memory was short.
func (s *Server) forward(next *Client, p part, buf *host.Buffer, sum uint32) (refused bool) {
	conn, err := next.forwarding.current()
	if err != nil {
		return false
	}
	conn.mu.Lock()
	conn.mu.total++ // The connection is not idle.
	conn.mu.Unlock()
	p.route = p.route[1:]
	size := len(buf.Bytes())
	if !s.forwarding.take(size) {
		return true
	}
	h := header{method: mPart, sum: true, payload: size, dataCRC: sum, stripes: conn.chooseStripes(mPart, size)}
	frame := conn.out.begin(p.size())
	if frame == nil {
		s.forwarding.release(size)
		return false
	}
	p.encode(frame[headerSize:])
	buf.Retain()
	conn.out.commitItem(frame, &h, item{buf: buf, held: s.forwarding})
	conn.out.signal()
	return false
}
