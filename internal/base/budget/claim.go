package budget

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// MaxWait is how long a request waits for memory before it is refused.
	MaxWait = 30 * time.Second
	// StallTime is how long a client may hold memory that others wait for without sending or
	// receiving anything.
	StallTime = 10 * time.Second
	// StallBytes is the size of the pieces in which a large reply is written, so that a client
	// that takes it is seen to make progress.
	StallBytes = 1 << 20
)

// Claim is what one request holds of a share. It must not be copied once it holds anything, and
// one goroutine at a time may use it. The zero Claim counts nothing and always succeeds.
type Claim struct {
	share *Share
	held  int64 // share.mu guards changes to held.
}

type waiter struct {
	claim   *Claim
	total   int64
	granted chan struct{}
}

// Claim returns a claim that holds nothing yet.
func (s *Share) Claim() Claim { return Claim{share: s} }

// Held returns how many bytes the claim holds.
func (c *Claim) Held() int64 { return c.held }

// Try raises the claim to total bytes if that needs no waiting.
func (c *Claim) Try(total int64) bool {
	s := c.share
	if s == nil || total <= c.held {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.grant(c, total)
}

// TrySpare is Try for optional memory, such as a larger buffer. It succeeds only if half of the share stays
// free for required memory.
func (c *Claim) TrySpare(total int64) bool { return c.tryBelow(total, c.share.Limit()/2) }

// TryWithin is Try for optional memory that has a share of its own. It never exceeds the limit.
func (c *Claim) TryWithin(total int64) bool { return c.tryBelow(total, c.share.Limit()) }

func (c *Claim) tryBelow(total, limit int64) bool {
	s := c.share
	if s == nil || total <= c.held {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used.Load()+total-c.held <= limit && s.grant(c, total)
}

// Wait raises the claim to total bytes. It fails with atoll.ErrBusy after MaxWait or when ctx
// ends, and then holds what it held before.
func (c *Claim) Wait(ctx context.Context, total int64) error { return c.wait(ctx, total, MaxWait) }

// WaitUnbounded is Wait for requests that must not be refused: it fails only when ctx ends.
func (c *Claim) WaitUnbounded(ctx context.Context, total int64) error {
	return c.wait(ctx, total, math.MaxInt64)
}

func (c *Claim) wait(ctx context.Context, total int64, patience time.Duration) error {
	s := c.share
	if s == nil || total <= c.held {
		return nil
	}
	s.mu.Lock()
	if s.grant(c, total) {
		s.mu.Unlock()
		return nil
	}
	w := &waiter{c, total, make(chan struct{})}
	s.mu.waiters = append(s.mu.waiters, w)
	s.mu.Unlock()
	s.waits.Add(1)
	s.await(ctx, w, patience)

	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.mu.waiters, w)
	if i < 0 {
		return nil
	}
	s.mu.waiters = slices.Delete(s.mu.waiters, i, i+1)
	if ctx.Err() != nil {
		return fmt.Errorf("wait for memory: %w: %w", context.Cause(ctx), atoll.ErrBusy)
	}
	s.refusals.Add(1)
	return fmt.Errorf("other requests have used the server's %d MiB of memory for %s for %v; retry, or raise --memory: %w",
		s.Limit()>>20, s.name, MaxWait, atoll.ErrBusy)
}

// await returns when w is granted, or has waited long enough.
func (s *Share) await(ctx context.Context, w *waiter, patience time.Duration) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for begun := time.Now(); time.Since(begun) < patience; {
		select {
		case <-w.granted:
			return
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s.mu.Lock()
		evict, first := s.mu.evict, len(s.mu.waiters) > 0 && s.mu.waiters[0] == w
		s.mu.Unlock()
		if first {
			for _, fn := range evict {
				fn()
			}
		}
	}
}

// Set makes the claim total bytes without waiting: to give memory back, or to count memory
// that is in use already.
func (c *Claim) Set(total int64) {
	s := c.share
	if s == nil || total == c.held {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if total > c.held {
		if !s.grant(c, total) {
			s.set(c, total)
		}
		return
	}
	s.set(c, total)
	if s.mu.overdraft == c && total == 0 {
		s.mu.overdraft = nil
	}
	s.wake()
}

// wake grants the waiting claims that now fit. The caller holds s.mu.
func (s *Share) wake() {
	if s.used.Load() <= s.Limit() {
		s.mu.overdraft = nil
	}
	s.mu.waiters = slices.DeleteFunc(s.mu.waiters, func(w *waiter) bool {
		granted := s.grant(w.claim, w.total)
		if granted {
			close(w.granted)
		}
		return granted
	})
}

// Release frees all of the claim's memory. The claim may be used again.
func (c *Claim) Release() { c.Set(0) }

// grant raises a claim if it fits or may exceed the limit. Claims that fit pass those that
// wait, which do not starve: the overdraft goes to them in order. s.mu is held.
func (s *Share) grant(c *Claim, total int64) bool {
	switch over := s.mu.overdraft; {
	case over == c:
	case over == nil:
		if s.used.Load()+total-c.held > s.Limit() {
			s.mu.overdraft = c
		}
	case s.used.Load()-over.held+total-c.held > s.Limit():
		return false
	}
	s.set(c, total)
	return true
}

func (s *Share) set(c *Claim, total int64) {
	s.add(total - c.held)
	c.held = total
}

// Overrun reports whether claims that could not wait (Set) have taken the share to twice its
// ceiling, not counting the one that may exceed it. No request should begin then.
func (s *Share) Overrun() bool {
	if s == nil || s.used.Load() <= 2*s.ceiling {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	used := s.used.Load()
	if over := s.mu.overdraft; over != nil {
		used -= over.held
	}
	return used > 2*s.ceiling
}

// Waiting returns how many requests wait for memory.
func (s *Share) Waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.waiters)
}

// OnPressure registers evict to be called every second while requests wait. It should disconnect the clients
// that hold claims and have been stalled for StallTime.
func (s *Share) OnPressure(evict func()) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.evict = append(s.mu.evict, evict)
}
