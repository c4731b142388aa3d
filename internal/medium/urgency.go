package medium

import (
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/base/qos"
)

// urgency keeps background compression from holding up a compaction that writers wait for. A medium makes one coded
// segment at a time, so the one under way stops waiting for its pacer and for memory.
type urgency struct {
	mu     sync.Mutex
	urgent int                // So many Encodes that cannot wait have begun.
	end    context.CancelFunc // It cancels the context that the last background Encode waits with.
}

// demand keeps background Encodes from waiting until its result is called.
func (u *urgency) demand() (done func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.urgent++; u.end != nil {
		u.end()
	}
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.urgent--
	}
}

// background returns a context that ends when an urgent Encode begins. The caller holds Medium.encodes.
func (u *urgency) background(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, end := context.WithCancel(ctx)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.end = end; u.urgent > 0 {
		end()
	}
	return ctx, end
}

// backgroundPacer follows the pacer of a context for as long as that context lasts.
type backgroundPacer struct{ background context.Context }

func (p backgroundPacer) Wait(ctx context.Context, bytes int) error {
	if p.background.Err() == nil {
		if err := qos.Pace(p.background, bytes); p.background.Err() == nil {
			return err
		}
	}
	return ctx.Err()
}
