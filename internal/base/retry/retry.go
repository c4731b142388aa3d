package retry

import (
	"context"
	"iter"
	"time"
)

// Sleep waits for d or until ctx ends, and returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// Every yields the ticks of a time.Ticker until ctx ends.
func Every(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-tick.C:
				if !yield(now) {
					return
				}
			}
		}
	}
}

// Backoff is a sequence of pauses that double up to a limit. One goroutine at a time may use it.
type Backoff struct{ first, next, limit time.Duration }

// NewBackoff returns the sequence that begins with first.
func NewBackoff(first, limit time.Duration) Backoff { return Backoff{first, first, limit} }

// Reset starts the sequence again.
func (b *Backoff) Reset() { b.next = b.first }

// Next returns the next pause, for a caller that also waits for something else.
func (b *Backoff) Next() time.Duration {
	pause := b.next
	b.next = min(2*pause, b.limit)
	return pause
}

// Wait sleeps for the next pause.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }
