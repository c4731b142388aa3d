package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// spaceWait bounds how long a write waits for space that is being
	// reclaimed, and spaceStill how long an admitted one waits for any. The latter covers
	// the 2 s until idle segments are sealed, and the 2 s for which a full node is avoided.
	spaceWait  = 20 * time.Second
	spaceStill = 4500 * time.Millisecond
	spaceLook  = 100 * time.Millisecond
	// Bytes per second: what may always be written, and what reclaim is taken to
	// free before it is known.
	leastRate = 4 << 20
	firstRate = 64 << 20
	rateOver  = 100 * time.Millisecond
	// paceSlack is what a write need not wait for.
	paceSlack = 500 * time.Microsecond
)

// paceDelay slows writers down while space is short, all of them together, so
// that reclaim keeps up.
type paceDelay struct {
	perPage atomic.Int64 // nanoseconds
	mu      sync.Mutex
	next    time.Time     // when the next page may be written
	more    chan struct{} // closed when space may have come back
	rate    float64       // bytes that reclaim frees in a second of its work
	won     int64         // what was freed since it was taken last,
	spent   time.Duration // and the time for which at least one compaction ran
	worked  time.Time     // when the last compaction ended
}

func (d *paceDelay) init() { d.more, d.rate = make(chan struct{}), firstRate }

// set follows the space. Nobody waits when there is nothing to wait for.
func (d *paceDelay) set(s stock, waits bool) {
	if !waits {
		d.perPage.Store(0)
		return
	}
	d.mu.Lock()
	rate := d.rate
	d.mu.Unlock()
	d.perPage.Store(int64(delayFor(s, rate)))
}

// delayFor returns what a page costs when reclaim frees rate bytes a second.
func delayFor(s stock, rate float64) time.Duration {
	if s.part >= stockPace {
		return 0
	}
	rate *= max(s.part, 0) + 1 - stockHeld
	if soon := 2 * s.Segment; s.Free < soon { // what comes back is not there yet
		rate *= max(float64(s.Free), 0) / float64(soon)
	}
	return time.Duration(float64(time.Second) * atoll.BlockSize / max(rate, leastRate))
}

// freed notes that a compaction that began then won so many bytes, and wakes
// those who wait for space. Several may run at once.
func (d *paceDelay) freed(bytes int64, begun time.Time) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	if begun.Before(d.worked) {
		begun = d.worked
	}
	d.worked, d.won, d.spent = now, d.won+bytes, d.spent+now.Sub(begun)
	if d.spent >= rateOver {
		d.rate += 0.3 * (float64(d.won)/d.spent.Seconds() - d.rate)
		d.won, d.spent = 0, 0
	}
	close(d.more)
	d.more = make(chan struct{})
}

// take books a write of so many pages and returns how long it has to wait.
func (d *paceDelay) take(pages int64, now time.Time) time.Duration {
	cost := time.Duration(d.perPage.Load() * pages)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next.Before(now) {
		d.next = now
	}
	wait := d.next.Sub(now)
	d.next = d.next.Add(cost)
	return wait
}

// pace waits as long as a write of n bytes has to. It costs nothing while there
// is space.
func (v *Volume) pace(ctx context.Context, n int64) error {
	d := &v.reclaim.delay
	if d.perPage.Load() == 0 {
		return nil
	}
	if time.Now().UnixNano()-v.reclaim.looked.Load() > int64(gaugeTime) {
		v.gauge()
	}
	wait := d.take(max(n/atoll.BlockSize, 1), time.Now())
	if wait < paceSlack {
		return nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for reclaim: %w: %w", atoll.ErrTimeout, ctx.Err())
	case <-v.ctx.Done():
		return nil // what comes next will say it
	}
}

// hope tracks how long an admitted write has found no space.
type hope struct {
	since  time.Time // of the first failure; zero when there was none
	coming time.Time // Space was last on its way back at this time, which is not before since.
}

// more reports whether an append that failed with err should be tried again: while
// reclaim gets on, and for a moment after that in any case, as a node that refused is avoided for one.
// That moment is not granted again before a write has succeeded, nor beyond spaceWait.
func (h *hope) more(v *Volume, err error) bool {
	if !errors.Is(err, atoll.ErrNoSpace) {
		return false
	}
	now := time.Now()
	if h.since.IsZero() {
		h.since, h.coming = now, now
	}
	if now.Sub(h.since) > spaceWait {
		v.admission.timedOut.Store(now.UnixNano())
		v.admission.exhausted.Store(true)
		return false
	}
	if !v.opensWithoutSpace(now) && v.pool.coming(v.ctx, v).covers(1) {
		h.coming = now
		return true
	}
	if now.Sub(h.coming) <= spaceStill && !v.admission.exhausted.Load() {
		return true
	}
	v.admission.exhausted.Store(true)
	return false
}

// opensWithoutSpace reports whether the volume has written nothing yet, and has just waited for spaceWait in vain. The opening
// of an index tries several writes, and its readers must not wait as long for each.
func (v *Volume) opensWithoutSpace(now time.Time) bool {
	return v.reclaim.wrote.Load() == 0 && now.UnixNano()-v.admission.timedOut.Load() < int64(spaceWait)
}

// untilSpace tries again what failed with err, as long as there is hope.
func (v *Volume) untilSpace(ctx context.Context, err error, try func() error) error {
	var h hope
	for err != nil && h.more(v, err) && v.awaitSpace(ctx) {
		err = try()
	}
	return err
}

// awaitSpace has space reclaimed and waits a while for it; false when it is no
// use to go on.
func (v *Volume) awaitSpace(ctx context.Context) bool {
	d := &v.reclaim.delay
	d.mu.Lock()
	more := d.more
	d.mu.Unlock()
	v.pool.Reclaim()
	timer := time.NewTimer(spaceLook)
	defer timer.Stop()
	select {
	case <-more:
		return true
	case <-timer.C:
		return true
	case <-ctx.Done():
	case <-v.ctx.Done():
	}
	return false
}
