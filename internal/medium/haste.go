package medium

import (
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/base/qos"
)

// haste keeps background compression from holding up a compaction that writers wait for. A medium makes one coded
// segment at a time, so the one under way stops waiting for its pacer and for memory.
type haste struct {
	mu     sync.Mutex
	urgent int                // So many Encodes that cannot wait have begun.
	end    context.CancelFunc // It ends the leisure of the last background Encode.
}

// demand ends all leisure until its result is called.
func (h *haste) demand() (done func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.urgent++; h.end != nil {
		h.end()
	}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.urgent--
	}
}

// leisure returns a context that ends when haste is demanded. The caller holds Medium.encodes.
func (h *haste) leisure(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, end := context.WithCancel(ctx)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.end = end; h.urgent > 0 {
		end()
	}
	return ctx, end
}

// leisurePacer follows the pacer of a context for as long as that context lasts.
type leisurePacer struct{ leisure context.Context }

func (p leisurePacer) Wait(ctx context.Context, bytes int) error {
	if p.leisure.Err() == nil {
		if err := qos.Pace(p.leisure, bytes); p.leisure.Err() == nil {
			return err
		}
	}
	return ctx.Err()
}
