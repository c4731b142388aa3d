package qos

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Repair and scrub use a server's disks from the start of each second until its clients have
// been delayed for maxDelay, and are then deferred to the next second. The seconds are those of
// the time of day, so all servers work in the same part of them, and a client that needs three
// disks loses that part only once.
const (
	// A client counts as delayed once its request has taken promptLatency, about one seek.
	promptLatency = 8 * time.Millisecond
	maxDelay      = 150 * time.Millisecond
	// minPieces are admitted in each second whatever the delay, so that the work ends.
	minPieces = 4
)

// deferral is the account of the current second.
type deferral struct {
	mu      sync.Mutex
	second  time.Time
	delay   time.Duration // At least one client was delayed for this much of the second.
	counted time.Duration // delay covers the second up to here.
	longest time.Duration // One request added this much to delay.
	pieces  int
}

// exhausted reports whether the work must stop. The pieces in flight will delay one more request.
func (d *deferral) exhausted() bool { return d.delay+d.longest >= maxDelay }

// advance begins a new account if a new second has begun, and returns how much of it has passed.
func (d *deferral) advance() time.Duration {
	now := time.Now()
	second := now.Truncate(time.Second)
	if !second.Equal(d.second) {
		d.second, d.delay, d.counted, d.longest, d.pieces = second, 0, 0, 0, 0
	}
	return now.Sub(second)
}

// note counts a client's request that has just ended.
func (d *deferral) note(took time.Duration) {
	if took <= promptLatency {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	passed := d.advance()
	added := min(took-promptLatency, passed-d.counted)
	d.delay, d.counted, d.longest = d.delay+added, passed, max(d.longest, added)
}

// Admit reports whether a piece of work, of about 1 MiB, may use a disk now. Only deferrable work
// is ever refused; the caller then fails with atoll.ErrBusy. Admit does not wait, since a waiting
// request would hold a connection's worker and run into its deadline.
func (b *Background) Admit(ctx context.Context) bool {
	if b == nil || !Deferrable(ctx) {
		return true
	}
	d := &b.deferral
	d.mu.Lock()
	defer d.mu.Unlock()
	d.advance()
	d.pieces++
	return !d.exhausted() || d.pieces <= minPieces
}

// Deferring reports whether the rest of this second belongs to the clients.
func (b *Background) Deferring() bool {
	if b == nil {
		return false
	}
	d := &b.deferral
	d.mu.Lock()
	defer d.mu.Unlock()
	d.advance()
	return d.exhausted()
}

type deferrableKey struct{}

// WithDeferral returns a context for requests that a node may defer. Make them with RetryDeferred.
func WithDeferral(ctx context.Context) context.Context {
	return context.WithValue(ctx, deferrableKey{}, true)
}

// Deferrable reports whether ctx comes from WithDeferral.
func Deferrable(ctx context.Context) bool { return ctx.Value(deferrableKey{}) != nil }

// RetryDeferred calls request, and again at the start of each second while a node defers it.
func RetryDeferred(ctx context.Context, request func() error) error {
	const clockError = 5 * time.Millisecond // The node's second may begin a little later.
	for {
		err := request()
		if !errors.Is(err, atoll.ErrBusy) || !Deferrable(ctx) {
			return err
		}
		next := time.Now().Truncate(time.Second).Add(time.Second + clockError)
		if retry.Sleep(ctx, time.Until(next)) != nil {
			return err
		}
	}
}
