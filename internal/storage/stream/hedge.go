package stream

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// Hedges may fetch 1/hedgeShare of the bytes that are read, and can save up maxHedgeCredit bytes.
	hedgeShare     = 32
	maxHedgeCredit = 2 << 20
	// maxHedgeDebt bounds what reads from stuck nodes take from later hedges.
	maxHedgeDebt = 8 << 20
)

// hedgeBudget bounds the bytes that a process fetches twice. A read that is late because of a queue gains nothing from
// a hedge, which only makes the queues longer. The zero value has its full credit.
type hedgeBudget struct{ spent atomic.Int64 }

// earn notes a read.
func (b *hedgeBudget) earn(bytes int) {
	if b.spent.Load() > 0 {
		b.spent.Add(-int64(bytes / hedgeShare))
	}
}

// spend reports whether a hedge may fetch so many bytes. One that is needed may run into debt.
func (b *hedgeBudget) spend(bytes int, needed bool) bool {
	for {
		before := b.spent.Load()
		after := before + int64(bytes)
		if after > maxHedgeCredit && !needed {
			return false
		}
		if b.spent.CompareAndSwap(before, min(after, maxHedgeDebt)) {
			return true
		}
	}
}

// mayHedge reports whether a late read may fetch so many bytes more: the budget has them, or its node is stuck.
func (n *Nodes) mayHedge(bytes int, stuck bool) bool {
	may := n.hedges.spend(bytes, stuck)
	if may && n.metrics != nil {
		n.metrics.hedges.Inc()
	}
	return may
}

// countWorking returns how many of the nodes that have reads of so many bytes under way are not stuck.
func (n *Nodes) countWorking(awaited []*peer, bytes int) (count int) {
	for _, p := range awaited {
		if !p.load.stuck(n.epoch, bytes) {
			count++
		}
	}
	return count
}

// readExpired reports whether a read has run out of time. It waits in the queues of its nodes while they read or write for others,
// for up to MaxOutage.
func (n *Nodes) readExpired(began time.Duration, awaited []*peer) bool {
	age := n.now() - began
	answers := func(p *peer) bool { return min(p.load.silence(n.epoch), n.silence(p.id)) < atoll.RequestTimeout/2 }
	return age >= MaxOutage || age >= atoll.RequestTimeout && !slices.ContainsFunc(awaited, answers)
}
