package node

import (
	"cmp"
	"errors"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Committer makes the appends of nodes durable, in rounds: it takes what is
// queued on any of them, writes it, flushes the disk once, and hands the
// outcomes back in one pass. Nodes on one file system share a Committer, so that
// three copies on one disk cost one wake-up and one flush, not three; nodes on
// different disks must not, since the slowest would hold up the others. The zero
// value is ready. It runs one goroutine while it has nodes.
type Committer struct {
	mu struct {
		sync.Mutex
		nodes []*Node // replaced, never changed
		turn  chan struct{}
		wake  chan struct{}
		stop  chan struct{} // of the goroutine
		done  chan struct{} // closed at its end
	}

	much  int          // bytes in place of muchBytes, in tests
	crowd atomic.Int32 // rounds that nobody may run but the goroutine

	// Of whoever has the turn.
	busy    []*haul // of this round
	lone    bool    // it was one append of a sender that had no other
	ops     []host.WriteOp
	many    host.Together
	flushes flushTimes
	width   width
	landing sync.WaitGroup // of the round that is flushed in the background
	crew    []*Node        // of that round

	aloft  []*haul     // that round
	flying atomic.Bool // there is one
}

// crowdRuns is for how many rounds senders must queue after one had to wait for
// another that carried out its own: together they fill a round better.
const crowdRuns = 64

// parallelBytes is from where the nodes of a round write beside one another.
const parallelBytes = 128 << 10

// muchBytes is from where a round is flushed while the next is written.
const muchBytes = 1 << 20

// join adds a node and starts the goroutine for the first one.
func (c *Committer) join(n *Node) (wake, turn chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.turn == nil {
		c.mu.turn, c.mu.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	}
	c.mu.nodes = append(slices.Clone(c.mu.nodes), n)
	if len(c.mu.nodes) == 1 {
		c.mu.stop, c.mu.done = make(chan struct{}), make(chan struct{})
		go c.loop(c.mu.turn, c.mu.wake, c.mu.stop, c.mu.done)
	}
	return c.mu.wake, c.mu.turn
}

// leave finishes what is queued on a node that takes nothing more, and takes it
// out. The goroutine ends with the last node.
func (c *Committer) leave(n *Node) {
	c.mu.Lock()
	turn := c.mu.turn
	c.mu.Unlock()
	turn <- struct{}{}
	for c.round(n) {
	}
	c.landing.Wait()
	clear(c.crew)
	c.crew = c.crew[:0]
	c.mu.Lock()
	c.mu.nodes = slices.DeleteFunc(slices.Clone(c.mu.nodes), func(m *Node) bool { return m == n })
	var done chan struct{}
	if len(c.mu.nodes) == 0 {
		close(c.mu.stop)
		done = c.mu.done
	}
	c.mu.Unlock()
	<-turn
	if done == nil {
		return
	}
	<-done
	turn <- struct{}{}
	c.many.Close()
	<-turn
}

// loop commits rounds.
func (c *Committer) loop(turn, wake, stop, done chan struct{}) {
	defer close(done)
	for lone := false; ; {
		select {
		case <-wake:
		case <-stop:
			return
		}
		// Those who were answered last round are ready to send the next
		// batches: let them, or rounds become small and slow.
		if !lone {
			runtime.Gosched()
		}
		select {
		case turn <- struct{}{}:
		default:
			c.crowd.Store(crowdRuns)
			turn <- struct{}{}
		}
		c.mu.Lock()
		nodes := c.mu.nodes
		c.mu.Unlock()
		if c.gathered() && c.round(nodes...) {
			lone = c.lone
		}
		<-turn
	}
}

// gathered reports whether a round may begin while another is flushed: when each
// node of that one has something again. A batch is sent to one copy after the
// other, and those that miss the round would answer much later than the rest and
// be taken for slow. The next append asks again, and the end of the flush. The
// caller has the turn.
func (c *Committer) gathered() bool {
	return !c.flying.Load() || !slices.ContainsFunc(c.crew, func(n *Node) bool { return n.queue.empty() })
}

// round commits what is queued on the nodes and reports whether there was
// anything. The caller has the turn.
func (c *Committer) round(nodes ...*Node) bool {
	start := time.Now()
	c.busy = c.busy[:0]
	for _, n := range nodes {
		if n.take(start, &c.width) {
			c.busy = append(c.busy, n.haul())
		}
	}
	c.lone = len(c.busy) == 1 && len(c.busy[0].items) == 1 && c.busy[0].items[0].alone()
	c.commit(start, true)
	return len(c.busy) > 0
}

// commit writes what is in the busy hauls and makes the outcome known. Of much
// data it does the second half in the background if it may.
func (c *Committer) commit(start time.Time, may bool) {
	much := c.write(may)
	c.width.learn(time.Since(start))
	c.landing.Wait() // rounds end in their order
	if much {
		c.launch(start)
	} else {
		written := time.Now()
		if flush(c.busy) {
			c.flushes.add(time.Since(written))
		}
		settle(c.busy, start)
	}
	clear(c.busy)
}

// launch flushes and settles the round in the background. The disk would stand
// still otherwise while the next one is collected, and that one's writers while
// this one is flushed.
func (c *Committer) launch(start time.Time) {
	c.aloft, c.crew = append(c.aloft[:0], c.busy...), c.crew[:0]
	for _, h := range c.aloft {
		c.crew = append(c.crew, h.node)
		h.node.now ^= 1
		for _, r := range h.runs {
			r.seg.now ^= 1
		}
	}
	c.flying.Store(true)
	wake := &c.busy[0].node.queue // any: they wake the same goroutine
	c.landing.Go(func() {
		flush(c.aloft)
		settle(c.aloft, start)
		clear(c.aloft)
		c.flying.Store(false)
		wake.poke()
	})
}

var _ wire.Direct = (*Node)(nil)

// Direct implements wire.Direct, for nodes that share a Committer.
func (n *Node) Direct(nodes []wire.Node, list []wire.Append) wire.Round {
	c := n.opts.Committer
	if c.crowd.Load() > 0 {
		c.crowd.Add(-1)
		return nil
	}
	select {
	case n.turn <- struct{}{}:
	default:
		return nil
	}
	c.busy = c.busy[:0]
	idle := !c.flying.Load()
	for _, w := range nodes {
		m, ok := w.(*Node)
		if !idle || !ok || m.opts.Committer != c || slices.Contains(c.busy, m.haul()) || !m.unused() {
			clear(c.busy)
			<-n.turn
			return nil
		}
		c.busy = append(c.busy, m.haul())
	}
	for i, h := range c.busy {
		h.node.takeOne(&list[i])
	}
	return (*direct)(c)
}

// direct is a Committer whose turn a sender has.
type direct Committer

// Run implements wire.Round.
func (d *direct) Run() {
	c := (*Committer)(d)
	turn := c.busy[0].node.turn
	c.commit(time.Now(), false)
	<-turn
}

// unused reports whether the node serves and has nothing queued. The caller has
// the turn.
func (n *Node) unused() bool {
	return n.stopped() == nil && n.pausedUntil() == nil && n.queue.empty()
}

// haul returns what the node has in this round. The caller has the turn.
func (n *Node) haul() *haul { return &n.hauls[n.now] }

// takeOne is take for one append that was not queued.
func (n *Node) takeOne(a *wire.Append) {
	a.Done, a.Queued, a.Commit = nil, 0, 0
	h := n.haul()
	h.items, h.runs = h.items[:0], h.runs[:0]
	it, err := n.verify(a)
	if err != nil {
		a.Err = err
		return
	}
	it.vec = a.Vec.Retain()
	it.seg.appending.Add(1)
	it.verdict, it.err = n.admit(&it)
	h.items = append(h.items, it)
}

// write writes the round's runs, and reports whether they are much, which then
// are all to be flushed; that is only if it may. Errors go to the segments they
// concern.
func (c *Committer) write(may bool) (much bool) {
	bytes, writes, shared := 0, 0, 0
	for _, h := range c.busy {
		b, w, s := h.prepare()
		bytes, writes, shared = bytes+b, writes+w, shared+s
	}
	much = may && bytes > 0 && bytes >= cmp.Or(c.much, muchBytes)
	slow, medium := !much && c.flushes.slowFor(bytes), mediumPerRound
	for _, h := range c.busy {
		for _, r := range h.runs {
			if len(r.vec) > 0 && r.err == nil && h.node.sharedFlush && r.seg.handle.file.Direct() {
				h.node.planAhead(r, slow, &medium)
			}
			// Runs in place share a flush, and the others a commit of the journal.
			together := r.shared && shared > 1 || !r.shared && writes-shared > 1
			r.loose = much || together || r.timed || r.ahead > 0
		}
	}
	// Whatever takes longer than to start a goroutine is done side by side.
	if len(c.busy) > 1 && (bytes >= parallelBytes || shared < writes) {
		c.writeBeside()
	} else if shared < writes {
		for _, h := range c.busy {
			h.write()
		}
	} else {
		c.writeSmall()
	}
	writeAhead(c.busy)
	return much
}

// writeSmall writes from this goroutine.
func (c *Committer) writeSmall() {
	c.ops = c.ops[:0]
	for _, h := range c.busy {
		for _, r := range h.runs {
			if len(r.vec) > 0 && r.err == nil {
				c.ops = append(c.ops, host.WriteOp{File: r.seg.handle.file, Vec: r.vec, Off: r.base.Bytes(), Durable: !r.loose})
			}
		}
	}
	c.many.Write(c.ops)
	i := 0
	for _, h := range c.busy {
		for _, r := range h.runs {
			if len(r.vec) > 0 && r.err == nil {
				r.err = c.ops[i].Err
				i++
			}
		}
	}
	clear(c.ops)
}

// writeBeside lets the nodes write at the same time.
func (c *Committer) writeBeside() {
	var wg sync.WaitGroup
	for _, h := range c.busy[1:] {
		wg.Go(h.write)
	}
	c.busy[0].write()
	wg.Wait()
}

// flush makes durable what was written without a flush of its own.
// It reports whether there was anything to sync.
func flush(list []*haul) bool {
	if len(list) == 0 {
		return false
	}
	loose := list[0].loose[:0]
	for _, h := range list {
		for _, r := range h.runs {
			if r.loose && len(r.vec) > 0 && r.err == nil {
				r.file, r.off, r.bytes = r.seg.handle.file, r.base.Bytes(), (r.end() - r.base).Bytes()
				loose = append(loose, &r.looseWrite)
			}
		}
	}
	flushWrites(loose)
	clear(loose)
	list[0].loose = loose
	return len(loose) > 0
}

// take takes a round's share of the queue and judges it. It reports whether there is
// something to commit. A paused node keeps its queue, a stopped one refuses it.
func (n *Node) take(start time.Time, w *width) bool {
	why := n.stopped()
	if why == nil && n.pausedUntil() != nil {
		return false
	}
	h := n.haul()
	limit, left := w.limit(), false
	if why != nil {
		limit = math.MaxInt
	}
	h.runs = h.runs[:0]
	if h.items, left = n.queue.take(h.items, limit); left {
		w.reached = true
		n.queue.poke()
	}
	if len(h.items) == 0 {
		return false
	}
	if errors.Is(why, atoll.ErrUnreachable) { // Abort
		h.finish(start, start, why)
		clear(h.items)
		return false
	}
	for i := range h.items {
		if it := &h.items[i]; it.barrier == nil {
			it.verdict, it.err = n.admit(it)
		}
	}
	return true
}

// settle makes a round's outcome known.
func settle(list []*haul, start time.Time) {
	now := time.Now()
	for _, h := range list {
		for _, r := range h.runs {
			h.publish(r)
		}
		h.node.lastAppend.Store(now.UnixNano())
		if h.bytes >= fillHeavy {
			h.node.lastHeavy.Store(now.UnixNano())
		}
		h.finish(start, now, nil)
		clear(h.items)
		clear(h.runs)
	}
}
