package budget

import (
	"sync"
	"time"
)

// WatchStall is OnPressure for a gateway with a goroutine for each request. It is called before a
// read from the client or a write of at most StallBytes, and stop after it. If that has lasted
// StallTime while the claim holds memory and others wait for some, abort is called to make it fail.
// It is called again every StallTime, but never after stop has returned.
func (c *Claim) WatchStall(abort func()) (stop func()) {
	if c.held == 0 {
		return func() {}
	}
	var (
		mu      sync.Mutex
		stopped bool
		timer   *time.Timer
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(StallTime, func() {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case stopped:
		case c.share.Waiting() > 0:
			abort()
			timer.Reset(StallTime)
		default:
			timer.Reset(time.Second)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		timer.Stop()
	}
}
