package chaos

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// healthyWindow is how long status may say HEALTHY while a client is not served.
// It is longer than a step may take, so that one lost request is not enough.
const healthyWindow = stepTimeout + 10*time.Second

// healthWatch asks the servers in turn for their status, and notes when all say
// HEALTHY for a whole window in which some client has had no success.
type healthWatch struct {
	servers  []*Server
	unserved func(since time.Time) error

	mu    sync.Mutex // mu guards the fields below.
	since time.Time  // since is when the current run of HEALTHY answers began, or zero.
	wrong error
}

func (h *healthWatch) run(ctx context.Context) {
	h.observe(time.Now(), false)
	for i := 0; retry.Sleep(ctx, time.Second) == nil; i++ {
		err := h.servers[i%len(h.servers)].Healthy(ctx)
		h.observe(time.Now(), err == nil)
	}
}

func (h *healthWatch) observe(now time.Time, healthy bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case !healthy:
		h.since = time.Time{}
	case h.since.IsZero():
		h.since = now
	case h.wrong == nil && now.Sub(h.since) >= healthyWindow:
		if err := h.unserved(now.Add(-healthyWindow)); err != nil {
			h.wrong = fmt.Errorf("%w: status said HEALTHY for %v while %w", errWrong, healthyWindow, err)
		}
	}
}

func (h *healthWatch) err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.wrong
}
