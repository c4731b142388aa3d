package stream

import (
	"math"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
)

// fairShare connects a writer's core to the qos.Windows and the qos.Fair of its process. It belongs to whoever has the
// writer's turn. A nil fairShare holds nothing back.
type fairShare struct {
	flow   *qos.Flow
	sender *qos.Sender
	writer *Writer
	core   *writerCore
	seg    *coreSeg      // The sender has the peers of this segment.
	offset time.Duration // offset converts the writer's clock to that of its Nodes.
	waits  bool          // The flow refused a batch since the last report.
	queued bool          // The sender did.
}

func newFairShare(w *Writer) *fairShare {
	wake := func() {
		select {
		case w.results <- event{kind: evTick}:
		default: // The results that are queued wake the writer.
		}
	}
	nodes := w.opts.Nodes
	return &fairShare{
		flow: nodes.fair.NewFlow(w.opts.Lane == catalog.Bulk, wake), sender: nodes.windows.NewSender(wake),
		writer: w, core: w.core, offset: w.start.Sub(nodes.epoch),
	}
}

func (s *fairShare) now() time.Duration { return s.core.now + s.offset }

func (s *fairShare) inFlight() qos.Load {
	c := s.core
	if c.inflight == 0 || c.cur == nil {
		return qos.Load{}
	}
	load := qos.Load{Blocks: int(c.cur.end - c.cur.acked)}
	for p := c.head; p < c.sent; p++ {
		load.Writes += c.entry(p).recs
	}
	return load
}

// unanswered returns the blocks that each replica has yet to answer for.
func (s *fairShare) unanswered() (blocks qos.PeerLoads) {
	c := s.core
	if c.inflight == 0 || c.cur == nil {
		return blocks
	}
	start := c.cur.acked
	for no := c.firstNo; c.batch(no) != nil; no++ {
		b := c.batch(no)
		for i := range c.cur.nodes {
			if b.durable&(1<<i) == 0 {
				blocks[i] += int(b.end - start)
			}
		}
		start = b.end
	}
	return blocks
}

// batchLimit returns how many blocks the next batch should have at most, or 0 if it has to wait.
func (s *fairShare) batchLimit() int {
	if s == nil {
		return math.MaxInt
	}
	c := s.core
	if s.seg != c.cur {
		s.seg = c.cur
		s.sender.SetPeers(s.writer.seg(c.cur.no).windows)
	}
	s.queued = !s.sender.Ask(s.unanswered(), min(c.waitBlocks, atoll.MaxBatchBlocks))
	if s.queued {
		if c.inflight == 0 {
			c.progressed(s.sender.Progress(s.now()) - s.offset)
		}
		return 0
	}
	limit := s.flow.Ask(s.now(), s.inFlight(), qos.Load{Writes: c.waitRecs, Blocks: c.waitBlocks})
	s.waits = limit == 0
	return limit
}

// acknowledged notes a durable batch that was sent so long ago.
func (s *fairShare) acknowledged(took time.Duration) {
	if s != nil {
		s.flow.Done(s.now(), took)
	}
}

// report is called whenever the core has settled.
func (s *fairShare) report() {
	if s != nil {
		s.flow.Report(s.now(), s.inFlight(), s.waits && s.core.stopped == nil)
		s.sender.Report(s.unanswered(), (s.waits || s.queued) && s.core.stopped == nil)
		s.waits, s.queued = false, false
	}
}
