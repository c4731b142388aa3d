package mirror

import (
	"cmp"
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/base/qos"
)

// At a low rate one batch is worth more time than a step may take, and other steps queue behind that step. So a step
// waits for the rate only while its time lasts. What it leaves unpaid, later steps pay before they ask for pages.

// rateDebt holds the transfers from one remote to its rate. Its zero value is ready for concurrent use.
type rateDebt struct {
	rate qos.ByteRate
	mu   struct {
		sync.Mutex
		received, paid int64 // Both count bytes.
	}
}

// pay adds bytes to the debt, and waits until that is paid or more is false. Debt that comes later is not its concern.
// perSecond returns the rate, or 0 for no limit.
func (d *rateDebt) pay(ctx context.Context, bytes int, perSecond func() int64, more func() bool) (paid bool, err error) {
	d.mu.Lock()
	d.mu.received += int64(bytes)
	due := d.mu.received
	d.mu.Unlock()
	for {
		limit := perSecond()
		n, last := d.nextPiece(due, limit)
		if d.rate.Wait(ctx, n, func() int64 { return limit }) != nil {
			return false, context.Cause(ctx)
		}
		if last || !more() {
			return last, nil
		}
	}
}

// nextPiece counts a piece of the debt up to due as paid, for which the caller has to wait.
func (d *rateDebt) nextPiece(due, perSecond int64) (bytes int, last bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := max(due-d.mu.paid, 0)
	if perSecond > 0 {
		n = min(n, int64(qos.Step(perSecond)))
	}
	d.mu.paid += n
	return int(n), d.mu.paid >= due
}

// pace is rateDebt.pay for the peer's remote.
func (p *peer) pace(ctx context.Context, bytes int, more func() bool) (paid bool, err error) {
	d := p.dialer
	d.mu.Lock()
	debt := cmp.Or(d.mu.debts[p.remote.Identity], new(rateDebt))
	d.mu.debts[p.remote.Identity] = debt
	d.mu.Unlock()
	return debt.pay(ctx, bytes, func() int64 { return cmp.Or(d.cat.State().Remotes[p.remote.Name], p.remote).Rate }, more)
}
