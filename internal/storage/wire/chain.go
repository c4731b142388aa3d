package wire

import (
	"context"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// Forwarding may make no progress for forwardDelay, plus twice the batch's time to the first node.
	forwardDelay = 500 * time.Millisecond
	// A first part needs forwardTrips through the queues of a full link: for TCP, TLS, HELLO and itself.
	forwardTrips = 4
	// chainTimeout bounds the time from the sender to the first node, and from there to the last.
	chainTimeout = 3 * time.Second
	// A hop is slow if its parts come at less than slowRate bytes a second, and slowFactor times further apart than at
	// the hop before. Unlike the time of arrival, that spread leaves out latency and the wait in a queue.
	slowRate   = 40e6 / 8
	slowFactor = 4
)

// Passage says how a batch has passed from one node of a chain to the next.
type Passage int

// A batch passes well, passes slowly, or makes no progress.
const (
	PassedWell Passage = iota
	PassedSlowly
	NotPassed
)

// Hop is one node of a chain, and the append that it answers.
type Hop struct {
	Client *Client
	Append *Append
}

// Chain is a batch whose bytes pass from node to node (L8). Its methods may be called concurrently.
type Chain struct {
	batch      part
	partBlocks int
	conns      []*conn
	began      time.Time
	timer      *time.Timer // It calls expire.
	report     func(hop int, p Passage)
	ended      atomic.Uint32 // Each bit stands for a hop whose append has ended without a receipt.

	mu      sync.Mutex            // mu guards the fields below.
	vec     *host.Vec             // vec is nil once no node waits for another.
	reached []time.Time           // Each node got the batch at this time, or was sent it directly.
	spreads map[int]time.Duration // Each receipt has reported this time from the first part to the last.

	// The first node's receipt sets patience and deadline.
	patience time.Duration // Forwarding may make no progress for this long.
	deadline time.Time     // The batch is sent directly at this time, in spite of progress.
	advances int           // Forwarding has made progress this many times.
}

// AppendChain is like Append of the same batch at each hop, but sends its bytes only to the first, in parts of
// partBlocks. If they stop on their way to a hop, it sends them directly. It reports how forwarding to each hop
// went, unless something else has failed.
// It returns nil, and starts nothing, unless each hop is connected to a server that knows chains.
func AppendChain(hops []Hop, partBlocks int, report func(hop int, p Passage)) *Chain {
	a := hops[0].Append
	if !validBatchSize(a.Vec.Size()) {
		return nil
	}
	ch := &Chain{
		batch: part{seg: a.Seg, epoch: a.Epoch, offset: a.Offset}, partBlocks: partBlocks,
		began: time.Now(), report: report, spreads: map[int]time.Duration{}, reached: make([]time.Time, len(hops)),
	}
	for _, hop := range hops {
		conn, err := hop.Client.link(a.Seg).current()
		if err != nil || !conn.chains.Load() {
			return nil
		}
		ch.conns, ch.batch.route = append(ch.conns, conn), append(ch.batch.route, hop.Client.node)
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.vec, ch.timer = a.Vec.Retain(), time.AfterFunc(chainTimeout, ch.expire)
	ch.reached[0] = ch.began
	for i, hop := range hops {
		if err := ch.expect(i, hop); err != nil {
			ch.reached[i] = ch.began // Its server still forwards the parts.
			hop.Client.refuse(hop.Append, err)
		}
	}
	ch.send(ch.conns[0], ch.batch.route)
	ch.finishIfReached()
	return ch
}

// Waited returns how long a hop's node has waited for another to forward the batch, and whether it still does.
func (ch *Chain) Waited(hop int) (d time.Duration, waits bool) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.reached[hop].IsZero() {
		return time.Since(ch.began), true
	}
	return ch.reached[hop].Sub(ch.began), false
}

// expect starts a hop's append. It counts against the connection's window like one that has its payload.
func (ch *Chain) expect(i int, hop Hop) error {
	conn, size := ch.conns[i], ch.vec.Size()
	hop.Append.chain, hop.Append.hop = ch, i
	_, id, _, err := conn.register(mExpect, &hop.Client.activity, size+minCost, hop.Append, nil)
	if err != nil {
		return err
	}
	r := request{
		node: hop.Client.node, incarnation: hop.Client.incarnation, timeout: atoll.RequestTimeout,
		seg: ch.batch.seg, epoch: ch.batch.epoch, block: ch.batch.offset, count: size / atoll.BlockSize,
	}
	frame := conn.out.begin(requestSize)
	if frame == nil {
		return nil // The connection's end ends the request.
	}
	r.encode(frame[headerSize:])
	conn.out.commit(frame, &header{method: mExpect, id: id}, nil, nil, 0)
	conn.out.signal()
	return nil
}

// send queues all parts of the batch for the nodes of a route.
func (ch *Chain) send(conn *conn, route []atoll.NodeID) {
	var payload [][]byte
	p, blocks := ch.batch, ch.vec.Size()/atoll.BlockSize
	for p.route = route; p.first < blocks; p.first += ch.partBlocks {
		skip := p.first * atoll.BlockSize
		h := header{method: mPart, sum: true, payload: min(ch.partBlocks, blocks-p.first) * atoll.BlockSize}
		payload = appendRange(payload[:0], ch.vec.Slices(), skip, h.payload)
		for _, b := range payload {
			h.dataCRC = crc32.Update(h.dataCRC, castagnoli, b)
		}
		h.stripes = conn.chooseStripes(mPart, h.payload)
		frame := conn.out.begin(p.size())
		if frame == nil {
			return
		}
		p.encode(frame[headerSize:])
		conn.out.commitItem(frame, &h, item{vec: ch.vec.Retain(), skip: skip})
		conn.out.signal()
	}
}

// note takes a receipt from a hop's server.
func (ch *Chain) note(hop int, r receipt) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.vec == nil {
		return
	}
	whole := !r.has(receiptPending)
	if whole {
		ch.arrived(hop, r.spread)
	}
	switch {
	case r.has(receiptRefused):
		ch.fallBack()
	case whole || hop == ch.firstWaiting():
		ch.advance()
		ch.finishIfReached()
	}
}

// arrived notes that a hop's server has all parts.
func (ch *Chain) arrived(hop int, spread time.Duration) {
	ch.spreads[hop] = spread
	if hop == 0 {
		ch.patience, ch.deadline = forwardDelay+2*time.Since(ch.began), time.Now().Add(chainTimeout)
		return
	}
	ch.reached[hop] = time.Now()
	ch.report(hop, ch.passage(hop))
}

func (ch *Chain) firstWaiting() int { return slices.IndexFunc(ch.reached, time.Time.IsZero) }

// advance restarts the timer after progress.
func (ch *Chain) advance() {
	if ch.deadline.IsZero() {
		return
	}
	ch.advances++
	ch.timer.Reset(min(ch.patience, time.Until(ch.deadline)))
	if ch.ended.Load() != 0 {
		ch.timer.Reset(0) // The call above may have undone that of breakChain.
	}
}

// passage judges a hop that has sent its receipt.
func (ch *Chain) passage(hop int) Passage {
	before, known := ch.spreads[hop-1]
	spread, laterBytes := ch.spreads[hop], ch.vec.Size()-ch.partBlocks*atoll.BlockSize
	belowRate := float64(laterBytes) < slowRate*spread.Seconds()
	if known && belowRate && spread > slowFactor*before {
		return PassedSlowly
	}
	return PassedWell
}

// expire falls back, unless forwarding was only held up by a full link. Pings to both ends of the hop wait in the same
// queues as its parts, so the hop is blamed only if they return and it has still made no progress.
func (ch *Chain) expire() {
	ch.mu.Lock()
	hop, advances, patience, deadline := ch.firstWaiting(), ch.advances, ch.patience, ch.deadline
	ch.mu.Unlock()
	forwarding := hop > 0 && !deadline.IsZero() && ch.ended.Load() == 0
	answered := forwarding && pingAll(slices.Repeat(ch.conns[hop-1:hop+1], forwardTrips), patience, deadline)

	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.vec == nil || ch.advances != advances {
		return
	}
	switch {
	case !forwarding || ch.ended.Load() != 0:
	case answered:
		ch.report(hop, NotPassed)
	case !time.Now().Before(deadline):
		ch.report(hop, PassedSlowly)
	}
	ch.fallBack()
}

// pingAll pings on each connection in turn. It reports whether each answered within patience, and all by the deadline.
func pingAll(conns []*conn, patience time.Duration, deadline time.Time) bool {
	for _, c := range conns {
		timeout := min(patience, time.Until(deadline))
		if timeout <= 0 || c.roundTrip(timeout) != nil {
			return false
		}
	}
	return true
}

// roundTrip sends a ping and waits for its answer.
func (c *conn) roundTrip(timeout time.Duration) error {
	k, id, _, err := c.register(mPing, nil, 0, nil, nil)
	if err != nil {
		return err
	}
	c.ping(id)
	ctx, cancel := context.WithTimeout(c.link.ctx, timeout)
	defer cancel()
	_, _, err = c.await(ctx, k)
	return err
}

// fallBack sends the batch directly to the nodes that still wait for it.
func (ch *Chain) fallBack() {
	ended := ch.ended.Load()
	for i, conn := range ch.conns {
		if !ch.reached[i].IsZero() {
			continue
		}
		if ended&(1<<i) == 0 {
			ch.send(conn, ch.batch.route[i:i+1])
		}
		ch.reached[i] = time.Now()
	}
	ch.finishIfReached()
}

func (ch *Chain) finishIfReached() {
	if !slices.ContainsFunc(ch.reached, time.Time.IsZero) {
		ch.timer.Stop()
		ch.vec.Release()
		ch.vec = nil
	}
}

// receipt takes a server's word about the parts for an EXPECT.
func (c *conn) receipt(id uint64, body []byte) error {
	r, err := decodeReceipt(body)
	if err != nil {
		return err
	}
	var ch *Chain
	var hop int
	c.mu.Lock()
	k := c.waitingLocked(id, mExpect)
	if k != nil {
		ch, hop = k.app.chain, k.app.hop
		if !r.has(receiptPending) {
			k.app.chain = nil
		}
	}
	c.mu.Unlock()
	if ch != nil {
		ch.note(hop, r)
	}
	return nil
}

// breakChain has the chain of an EXPECT that ends without a receipt fall back immediately. It takes no lock.
func (k *call) breakChain() {
	if k.method == mExpect && k.app.chain != nil {
		k.app.chain.ended.Or(1 << k.app.hop)
		k.app.chain.timer.Reset(0)
	}
}
