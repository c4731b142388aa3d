package stream

import "time"

// MaxOutage is how much longer than its timeout an entry can wait in a queue that moves, because the process was
// stopped or, with WriterOptions.Patient, because the lease is unconfirmed.
const MaxOutage = 2 * time.Minute

// overslept is how late the writer's timer must be to show that the process was stopped.
const overslept = time.Second

// excuseOutage gives waiting entries a new timeout when it was not the nodes that kept
// them waiting. Otherwise they would fail in the very moment that they can succeed.
func (w *Writer) excuseOutage(ev event) {
	c := w.core
	if c.head == c.tail {
		return
	}
	stopped := false
	if ev.now-c.now > overslept {
		due, ok := c.wake()
		stopped = ok && ev.now-due > overslept
	}
	if stopped || !(ev.valid && c.valid) && w.opts.Patient != nil && w.opts.Patient() {
		c.grace = ev.now + c.cfg.timeout
	}
}

// excuseCatalog gives entries a new timeout while they wait for a catalog that is completing other writers' changes.
func (w *Writer) excuseCatalog() {
	c, n := w.core, w.opts.Nodes
	if c.head == c.tail || c.cur != nil && c.holds == 0 {
		return
	}
	began, moved := w.recording.Load(), n.recorded.Load()
	if began != 0 && time.Duration(moved-began) >= time.Second {
		c.progressed(time.Duration(moved) - c.share.offset)
	}
}

// progressed gives waiting entries a new timeout, because the queue ahead of them has moved.
func (c *writerCore) progressed(at time.Duration) {
	c.progress, c.grace = max(c.progress, at), max(c.grace, at+c.cfg.timeout)
}

// deadline returns when an entry fails: after its timeout, but not before grace, unless
// it is late by MaxOutage.
func (c *writerCore) deadline(pos uint64) time.Duration {
	d := c.entry(pos).deadline
	d = min(max(d, c.renewed), d+MaxReplicaWait)
	return min(max(d, c.grace), d+MaxOutage)
}
