package stream

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/lend"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// This file lets the first replica that a hedged read asks write straight into the caller's memory, which saves a copy.

// minInPlace is the size of the smallest read that does.
const minInPlace = 32 << 10

var errForfeited = fmt.Errorf("a late read still writes to the buffer: %w", atoll.ErrTimeout)

// inPlace is a read into the caller's memory. A read from another server can be stopped. One from a local disk cannot,
// so it needs a loan.
type inPlace struct {
	from  *peer
	loan  *lend.Loan   // It is nil for another server.
	lent  *host.Buffer // The read holds this reference on the loan's buffer.
	ended chan struct{}
	// Of the read's end and its caller's return, the first sets decided.
	decided atomic.Bool
}

// newInPlace returns nil if p must read into memory of its own. l may be nil.
func (n *Nodes) newInPlace(p *peer, l *lend.Loan, bytes int) *inPlace {
	if bytes < minInPlace {
		return nil
	}
	if _, stoppable := p.node.(*wire.Client); stoppable {
		return &inPlace{from: p, ended: make(chan struct{})}
	}
	if l == nil || p.load.slow(n.epoch) {
		return nil
	}
	return &inPlace{from: p, loan: l, lent: l.Retain(), ended: make(chan struct{})}
}

// readInPlace is like readOwn, but its answer has no buffer.
func (n *Nodes) readInPlace(ctx context.Context, r *inPlace, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sumCount int) answer {
	a := answer{from: r.from}
	if sumCount > 0 {
		a.sums = make([]uint32, sumCount)
	}
	a.err = n.readFrom(ctx, r.from, seg, block, dst, a.sums)
	r.lent.Release()
	if r.decided.Swap(true) && r.loan != nil {
		r.from.load.overtaken.Add(-1)
	}
	close(r.ended)
	return a
}

// lentOut reports whether a local disk may still write to the caller's memory.
func (r *inPlace) lentOut() bool { return r != nil && r.loan != nil && !r.decided.Load() }

// reclaim reports whether the caller's memory is its own again. If not, it forfeits the loan. The read's context has
// ended, and reclaim is called once.
func (n *Nodes) reclaim(r *inPlace, bytes int) bool {
	if r == nil || r.decided.Swap(true) {
		return true
	}
	if r.loan == nil {
		<-r.ended
		return true
	}
	r.from.load.overtaken.Add(1)
	n.hedges.spend(bytes, true) // The loan's owner reads these bytes again.
	r.loan.Forfeit()
	return false
}
