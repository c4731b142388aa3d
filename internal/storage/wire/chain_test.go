package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const maxUnexpected = 16 << 20

func partBody(p part) []byte {
	body := make([]byte, p.size())
	p.encode(body)
	return body
}

func partFrame(offset atoll.BlockNo, first int, payload []byte, route ...atoll.NodeID) []byte {
	return frameOf(header{method: mPart, sum: true, dataCRC: checksum(payload)}, partBody(part{seg1, 1, offset, first, route}), payload)
}

// newChainRig serves a node with one segment, and has nobody to forward to.
func newChainRig(t *testing.T) *rig {
	r := newRig(t, "pipe", func(o *ServerOptions) { o.Forward = func(atoll.NodeID) (*Client, bool) { return nil, false } })
	must(t, r.client(1).Create(t.Context(), seg1, 1, 1024))
	return r
}

func sendFrame(t *testing.T, c net.Conn, frame []byte) {
	t.Helper()
	_, err := c.Write(frame)
	must(t, err)
	synctest.Wait()
}

// expectBatch sends an EXPECT of two blocks, and returns the error in its answer.
func expectBatch(t *testing.T, c net.Conn, offset atoll.BlockNo) error {
	sendFrame(t, c, requestFrame(mExpect, 1, request{seg: seg1, epoch: 1, block: offset, count: 2}, nil))
	for p := make([]byte, headerSize+replySize+maxText); ; {
		_, err := io.ReadFull(c, p[:headerSize])
		must(t, err)
		h, err := decodeHeader(p)
		must(t, err)
		_, err = io.ReadFull(c, p[:h.body])
		must(t, err)
		if h.method == mExpect {
			var res response
			must(t, res.decode(mExpect, p[:h.body]))
			return res.err
		}
	}
}

func TestPartsBeforeTheirRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newChainRig(t)
		forwarder, primary, batch := rawHello(t, r), rawHello(t, r), pattern(1, 2)
		must(t, primary.SetDeadline(time.Time{}))
		for _, first := range []int{1, 0, 0, 1, 1} {
			sendFrame(t, forwarder, partFrame(0, first, batch[first*atoll.BlockSize:][:atoll.BlockSize], 1, 9))
		}
		equal(t, "without a request", r.nodes[1].bytes(seg1), nil)
		must(t, expectBatch(t, primary, 0))

		_, err := r.client(1).Fence(t.Context(), seg1, 2)
		must(t, err)
		sendFrame(t, forwarder, partFrame(2, 0, batch, 1))
		if err := expectBatch(t, primary, 2); !errors.Is(err, atoll.ErrFenced) {
			t.Errorf("behind a fence: %v", err)
		}
		if err := expectBatch(t, primary, 2); !errors.Is(err, atoll.ErrTimeout) {
			t.Errorf("without parts: %v", err)
		}
		equal(t, "the segment", r.nodes[1].bytes(seg1), batch)
	})
}

func TestUnexpectedPartsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newChainRig(t)
		c, batches := rawHello(t, r), &r.server.batches
		expectHeld := func(want int) {
			batches.mu.Lock()
			defer batches.mu.Unlock()
			held := int(r.server.o.Memory.Used())
			if held != want || len(batches.batches) != want>>20 {
				t.Errorf("%d bytes in %d batches, want %d", held, len(batches.batches), want)
			}
		}
		for offset := range atoll.BlockNo(20) {
			sendFrame(t, c, partFrame(offset, 0, make([]byte, 1<<20), 1))
		}
		expectHeld(maxUnexpected)
		time.Sleep(2 * chainTimeout)
		expectHeld(0)
	})
}

// laggingNet makes connections that take a millisecond for each large write, and counts the bytes of those.
type laggingNet struct {
	host.Net
	sent *atomic.Int64
}

func (n laggingNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, addr)
	return laggingConn{c, n.sent}, err
}

type laggingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c laggingConn) Write(p []byte) (int, error) {
	if len(p) >= atoll.BlockSize {
		time.Sleep(time.Millisecond)
		c.sent.Add(int64(len(p)))
	}
	return c.Conn.Write(p)
}

func TestForwardingHasOneBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		var next [3]*Client
		for i := range next {
			o := newChainRig(t).options(1)
			o.Net = laggingNet{o.Net, &sent}
			next[i] = NewClient(o)
			defer next[i].Close()
		}
		c := rawHello(t, newRig(t, "pipe", func(o *ServerOptions) {
			o.Forward = func(id atoll.NodeID) (*Client, bool) { return next[id], true }
		}))
		for _, parts := range []int{24, 1} {
			for id := range next {
				frame := partFrame(0, 1, make([]byte, 1<<20), 1, atoll.NodeID(id))
				for range parts {
					sendFrame(t, c, frame)
				}
			}
			time.Sleep(100 * time.Millisecond)
			got, want := int(sent.Swap(0)>>20), min(parts*len(next), 64)
			if got != want {
				t.Errorf("%d MiB were forwarded, want %d", got, want)
			}
		}
	})
}

func TestLatePartsGiveWayToNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newChainRig(t)
		forwarder, primary, late := rawHello(t, r), rawHello(t, r), make([]byte, 1<<20)
		for i := range atoll.BlockNo(20) {
			if i == maxUnexpected>>20 {
				sendFrame(t, forwarder, partFrame(0, 0, pattern(1, 2), 1))
			}
			sendFrame(t, forwarder, partFrame(100+i, 0, late, 1))
		}
		must(t, expectBatch(t, primary, 0))
	})
}

func TestUnexpectedPartBeyondTheBudgetIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newChainRig(t)
		c, memory := rawHello(t, r), r.server.o.Memory
		memory.Resize(1 << 20)
		sendFrame(t, c, partFrame(9, 0, make([]byte, 1<<20), 1))
		if memory.Used() != 0 {
			t.Errorf("%d bytes are held", memory.Used())
		}
		sendFrame(t, c, partFrame(0, 0, pattern(1, 2), 1))
		must(t, expectBatch(t, c, 0))
	})
}
