package wire

import (
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/host"
)

// maxForwardQueue bounds the bytes that wait to be forwarded to one server.
const maxForwardQueue = 32 << 20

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
	if len(p.route) > 1 {
		if next, ok := c.srv.o.Forward(p.route[1]); ok {
			next.forward(p, j.buf, h.dataCRC)
		}
	}
	c.srv.batches.add(&p, j.buf)
	return nil
}

// forward passes a part on to the second node of its route, or drops it if that would mean waiting. The checksum stays
// the sender's, so that the next node is not blamed for damage in this server.
func (c *Client) forward(p part, buf *host.Buffer, sum uint32) {
	conn, err := c.forwarding.current()
	if err != nil || conn.out.queued() >= maxForwardQueue {
		return
	}
	conn.mu.Lock()
	conn.mu.total++ // The connection is not idle.
	conn.mu.Unlock()
	p.route = p.route[1:]
	frame := conn.out.begin(p.size())
	if frame == nil {
		return
	}
	p.encode(frame[headerSize:])
	buf.Retain()
	conn.out.commit(frame, &header{method: mPart, sum: true, payload: len(buf.Bytes()), dataCRC: sum}, nil, buf, 0)
	conn.out.signal()
}
