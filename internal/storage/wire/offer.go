package wire

import (
	"math"
	"sync/atomic"
)

// A server divides its memory for requests among its connections, and offers each its part. The client keeps to the offer
// by waiting before it sends. The server neither refuses nor stops reading for it, so the parts of a chain, pings and
// the requests to other disks never wait behind a request that does not fit (L9).

const (
	// minOffer lets a connection have one of the largest batches, and one of the largest other requests.
	minOffer = 2 * maxPayload
	// offerSize is the size of the body of an answer to PING that has an offer.
	offerSize = 4
)

// offer is a session's part of the server's memory for requests.
type offer struct {
	bytes  atomic.Int64 // The client was last offered this much.
	busy   atomic.Bool  // The session is counted in Server.busy.
	recent atomic.Bool  // A large request has come since the watcher last looked.
}

// noteLarge is called for each large request. The sessions that have such requests divide the memory equally.
func (c *session) noteLarge() {
	c.offer.recent.Store(true)
	if c.offer.busy.CompareAndSwap(false, true) {
		c.srv.busy.Add(1)
	}
	c.offerPart(c.srv.busy.Load())
}

func (c *session) noteQuiet() {
	if c.offer.busy.CompareAndSwap(true, false) {
		c.srv.busy.Add(-1)
	}
}

// reviewOffers counts the memory of requests, and lowers the offers of quiet sessions so that all can begin at once.
func (s *Server) reviewOffers(all []*session) {
	var used int64
	for _, c := range all {
		used += c.used.Load()
		if !c.offer.recent.Swap(false) && c.used.Load() <= smallRequest {
			c.noteQuiet()
		}
		if !c.offer.busy.Load() && c.offer.bytes.Load() != 0 {
			c.offerPart(int64(len(all)))
		}
	}
	s.requests.Set(used)
}

// offerPart offers the client one of so many equal parts, unless it has that offer already.
func (c *session) offerPart(parts int64) {
	bytes := max(min(c.srv.o.RequestMemory.Limit()/max(parts, 1), math.MaxInt32), minOffer)
	if c.offer.bytes.Load() == bytes {
		return
	}
	if frame := c.out.begin(offerSize); frame != nil {
		c.offer.bytes.Store(bytes) // The sender's lock keeps this in the order of the frames.
		le.PutUint32(frame[headerSize:], uint32(bytes))
		c.out.commit(frame, &header{method: mPing, reply: true}, nil, nil, 0)
		c.out.signal()
	}
}

// AppendWindow returns how many bytes of appends the node's server wants in flight from this process, or 0 if it has
// named no limit. Appends get half of its offers, and other large requests the rest. Append does not enforce this.
func (c *Client) AppendWindow() (bytes int) {
	for _, l := range c.links {
		bytes += int(l.offered.Load() / 2)
	}
	return bytes
}

// bulkWeight returns how much of bulkWindow a request takes. That is more than its size if the server offers less.
// Four requests always fit, so that one to a hanging disk does not hold up those to the others.
func (l *link) bulkWeight(size int64) int64 {
	window := l.offered.Load() / 2
	if window == 0 || window >= bulkWindow {
		return size
	}
	return max(min(size*bulkWindow/window, bulkWindow/4), size)
}
