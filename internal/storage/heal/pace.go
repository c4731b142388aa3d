package heal

import (
	"context"

	"github.com/atollstore/atoll/internal/base/qos"
)

// limiter holds a node's work to a rate of its own, and to what users leave of
// the process's.
type limiter struct {
	rate  func() int64 // bytes a second; 0: as many as can be
	users *qos.Background
	own   qos.ByteRate
}

// Wait implements qos.Pacer.
func (l *limiter) Wait(ctx context.Context, bytes int) error {
	if err := l.own.Wait(ctx, bytes, l.rate); err != nil {
		return err
	}
	return l.users.Wait(ctx, bytes)
}

// repairRate returns the limit of one node's copying.
func (h *Healer) repairRate() int64 {
	if rate := h.opts.Catalog.State().Overrides.RepairRate; rate != nil {
		return *rate
	}
	return h.opts.Rate
}
