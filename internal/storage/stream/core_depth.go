package stream

import (
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file decides how much a lane has in flight. A batch waits for a flush that is under way and then for its own, so
// a stream to disks with slow flushes needs many bytes in flight. Elsewhere those would only make the queues longer
// that other writers share. The windows of qos bound what all lanes of a process have in flight together.

const (
	// fewBatches may be in flight at any size. Further ones are sent only while bulkBlocks wait.
	fewBatches = 4
	bulkBlocks = 256
	// A lane has between minDepth and maxDepth blocks in flight before it stops sending further batches.
	minDepth = fewBatches * atoll.MaxBatchBlocks
	maxDepth = 8 << 10
	// maxInflight is the size of the ring of batches.
	maxInflight = maxDepth / bulkBlocks
	// A batch may take queueFactor times as long as one that has nothing before it.
	queueFactor = 4
	// depthFor is how long an estimate holds. After a pause, connections may have to be made again, and take less at first.
	depthFor = time.Second
)

// depth estimates how many blocks a lane's replicas complete in queueFactor times their latency without a queue.
type depth struct {
	unqueued time.Duration // The last batch that had nothing before it took this long. Each segment begins with one.
	blocks   int
	until    time.Duration // blocks holds until this time.
}

// acknowledged notes how long a batch took.
func (d *depth) acknowledged(b *coreBatch, now, took time.Duration) {
	if b.alone {
		d.unqueued = took
		return
	}
	blocks := queueFactor * int64(b.load) * int64(d.unqueued) / int64(max(took, 1))
	d.blocks, d.until = int(min(blocks, maxDepth)), now+depthFor
}

// limit returns how many blocks may be in flight.
func (d *depth) limit(now time.Duration) int {
	if now >= d.until {
		return minDepth
	}
	return max(d.blocks, minDepth)
}

// worthBatch reports whether what waits should be sent now. With nothing in flight anything should. Beside other
// batches it takes a larger lot, because small ones cost as much as large ones and soon the answers bring more.
func (c *writerCore) worthBatch() bool {
	switch {
	case c.inflight == 0:
		return true
	case c.inflight < fewBatches:
		return c.waitBlocks+c.waitRecs >= c.cfg.pipe
	case c.inflight == maxInflight || c.waitBlocks < c.cfg.bulk:
		return false
	case c.holds > 0 || c.cfg.abandoned: // A hung node keeps the memory of all batches that it is sent.
		return false
	}
	payload := int(c.cur.end-c.cur.acked) - c.inflight
	return payload+min(c.waitBlocks, atoll.MaxBatchBlocks) <= c.depth.limit(c.now)
}

// Depth returns how many bytes the writer has lately been willing to have in flight. A caller that gives it fewer
// at a time leaves the replicas idle.
func (w *Writer) Depth() int64 { return atoll.BlockNo(w.depth.Load()).Bytes() }
