package stream

import (
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// MaxReplicaWait is how long an entry waits while fewer nodes work than WriterOptions.MinReplicas asks for.
const MaxReplicaWait = 24 * time.Hour

// minReplicas returns the minimum that was set for a policy of so many replicas, or 0.
func (w *Writer) minReplicas(replicas int) int {
	if w.opts.MinReplicas == nil {
		return 0
	}
	return min(w.opts.MinReplicas(), replicas)
}

// WaitsForReplicas returns how many nodes work and how many are needed if entries wait for that reason, and else zeros.
func (w *Writer) WaitsForReplicas() (have, want int) {
	w.turn.Lock()
	defer w.turn.Unlock()
	return w.shortfall()
}

// shortfall is WaitsForReplicas for a caller that has the turn.
func (w *Writer) shortfall() (have, want int) {
	c, n := w.core, w.opts.Nodes
	if c.cfg.minCopies == 0 || c.head == c.tail {
		return 0, 0
	}
	for _, rec := range n.State().Nodes {
		writable := rec.State == catalog.NodeActive && !rec.Report.ReadOnly
		if writable && !n.down(rec) && !n.progressOf(rec.ID).unproven.Load() {
			have++
		}
	}
	if have >= c.cfg.minCopies {
		return 0, 0
	}
	return have, c.cfg.minCopies
}

// excuseShortfall renews the timeout of entries that wait for the minimum of replicas.
func (w *Writer) excuseShortfall(now time.Duration) {
	c := w.core
	if c.cfg.minCopies == 0 || c.head == c.tail {
		return
	}
	if waited := now - (c.deadline(c.head) - c.cfg.timeout); waited < time.Second {
		return
	}
	if _, want := w.shortfall(); want > 0 {
		c.renewed = now + c.cfg.timeout
	}
}
