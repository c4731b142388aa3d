package qos

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// Latency is a kind of time that users wait.
type Latency uint8

// The kinds of Latency.
const (
	OfNodeRead   Latency = iota // reads of storage nodes
	OfNodeAppend                // appends to them, until they are durable
	OfRead                      // reads of media
	OfWrite                     // writes to them
	latencies
)

// smallOp is up to how many bytes an operation counts among the small ones, whose
// times are not mixed with those of large ones.
const smallOp = 64 << 10

const (
	// window is how long times are collected before they are judged, and enough
	// how many tell a 99th percentile.
	window = 150 * time.Millisecond
	enough = 100
	// idleAfter is how long nobody must have waited for anything for background
	// work to go at full speed.
	idleAfter = 500 * time.Millisecond
	// Every stillEvery the work stops for ebb, until what it began is done, and
	// then for stillFor, in which is seen what users get without it.
	stillEvery = 2 * time.Second
	ebb        = 20 * time.Millisecond
	stillFor   = 100 * time.Millisecond
	// mostWorse is by how much the 99th percentile may rise; the promise is 2.
	// Less than slack is nothing that anybody feels.
	mostWorse = 1.6
	slack     = 50 * time.Microsecond
	// tardy is what those who wake up late may catch up.
	tardy = 5 * time.Millisecond
	// Bounds of the rate while users are at work, in bytes a second.
	leastRate = 16 << 20
	firstRate = 128 << 20
	mostRate  = 8 << 30
)

// Background gives to work that can wait (repair, scrub, encoding) what the work
// leaves that users wait for: everything while there is none, and else as much as
// lets the 99th percentile of its latency rise by little. That is found out by
// trying: the work stands still for a moment now and then to see what users get
// without it. Everything of a process, and so of its disks, shares one. A nil
// *Background holds nothing down. Its methods may be called concurrently.
type Background struct {
	seen [2 * latencies]histogram // since the last look
	mu   struct {
		sync.Mutex
		tide
	}

	deferral deferral // It protects the clients of disks that are too slow to give percentiles.
}

var _ Pacer = (*Background)(nil)

// NewBackground returns a Background for one process.
func NewBackground() *Background { return new(Background) }

// Note counts an operation that a user waited for.
func (b *Background) Note(of Latency, bytes int, took time.Duration) {
	if b == nil {
		return
	}
	i := 2 * of
	if bytes > smallOp {
		i++
	}
	b.seen[i].add(took)
	b.deferral.note(took)
}

// Wait implements Pacer.
func (b *Background) Wait(ctx context.Context, bytes int) error {
	if b == nil {
		return ctx.Err()
	}
	for {
		b.mu.Lock()
		now := time.Now()
		if b.mu.due(now) {
			var seen [2 * latencies]counts
			for i := range b.seen {
				seen[i] = b.seen[i].take()
			}
			b.mu.step(now, &seen)
		}
		d, again := b.mu.take(bytes, now)
		b.mu.Unlock()
		if d > 0 {
			t := time.NewTimer(d)
			select {
			case <-t.C:
			case <-ctx.Done():
				t.Stop()
				return ctx.Err()
			}
		}
		if !again {
			return ctx.Err()
		}
	}
}

// Rate returns the bytes a second to which the work is held down, 0 if it is not.
func (b *Background) Rate() int64 {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.free(time.Now()) {
		return 0
	}
	return int64(b.mu.rate)
}

type phase uint8

const (
	working phase = iota
	ebbing        // standing still, but what was begun may not be done
	still
)

// tide is the state of a Background: what it decides follows from the times alone
// that it is given.
type tide struct {
	phase   phase
	looked  time.Time // when times were taken last
	end     time.Time // of ebbing or still
	stilled time.Time // when it stood still last
	users   time.Time // when users were last at work
	rate    float64
	next    time.Time // when the next bytes may be moved
	moved   float64   // bytes since looked
	without [2 * latencies]counts
	with    [2 * latencies]counts
}

// free reports whether nobody is in the way.
func (t *tide) free(now time.Time) bool { return t.users.IsZero() || now.Sub(t.users) > idleAfter }

// due reports whether it is time for a step.
func (t *tide) due(now time.Time) bool {
	if t.phase == working {
		return now.Sub(t.looked) >= window
	}
	return !now.Before(t.end)
}

// step takes in what users saw since the last one.
func (t *tide) step(now time.Time, seen *[2 * latencies]counts) {
	long := now.Sub(t.looked) > 4*window // there was no work to do: users had it all
	speed := t.moved / max(now.Sub(t.looked).Seconds(), 1e-3)
	t.looked, t.moved = now, 0
	for i := range seen {
		if seen[i].total > 0 {
			t.users = now
		}
	}
	if t.free(now) {
		t.phase = working
		return
	}
	switch {
	case t.phase == ebbing:
		t.phase, t.end = still, now.Add(stillFor)
	case t.phase == still || long:
		for i := range seen {
			t.without[i].halve()
			t.without[i].sum(&seen[i])
		}
		t.phase, t.stilled = working, now
		if t.rate == 0 {
			t.rate = firstRate
		}
	default:
		for i := range seen {
			t.with[i].sum(&seen[i])
		}
		t.steer(speed)
		if now.Sub(t.stilled) > stillEvery {
			t.phase, t.end = ebbing, now.Add(ebb)
		}
	}
}

// steer changes the rate by the worst of what users see, as soon as there is
// enough of it. speed is what was used of the rate.
func (t *tide) steer(speed float64) {
	worst, told := 0., false
	for i := range t.with {
		with, without := &t.with[i], &t.without[i]
		if with.total < enough || without.total < enough {
			continue
		}
		may := max(mostWorse*float64(without.p99()), float64(without.p99()+slack))
		worst, told = max(worst, float64(with.p99())/may), true
		*with = counts{}
	}
	switch {
	case !told:
	case worst > 1:
		t.rate *= max(1/worst, 0.5)
	case speed > t.rate/2: // what is not used tells nothing of what could be
		t.rate *= 1.25
	}
	t.rate = min(max(t.rate, leastRate), mostRate)
}

// take enters bytes to be moved and returns how long to wait before; again says
// to ask once more then.
func (t *tide) take(bytes int, now time.Time) (d time.Duration, again bool) {
	if t.phase != working {
		return max(t.end.Sub(now), time.Millisecond), true
	}
	t.moved += float64(bytes)
	if t.free(now) || t.rate == 0 {
		t.next = now
		return 0, false
	}
	at := t.next
	if late := now.Add(-tardy); at.Before(late) {
		at = late
	}
	t.next = at.Add(time.Duration(float64(bytes) / t.rate * float64(time.Second)))
	return max(at.Sub(now), 0), false
}

// Buckets of times: eight for each power of two microseconds.
const (
	fine    = 3
	buckets = 24 << fine
)

type histogram [buckets]atomic.Uint32

func (h *histogram) add(d time.Duration) { h[bucketOf(d)].Add(1) }

// take empties the histogram.
func (h *histogram) take() (c counts) {
	for i := range h {
		if h[i].Load() > 0 {
			c.n[i] = h[i].Swap(0)
			c.total += c.n[i]
		}
	}
	return c
}

// counts is a histogram at rest.
type counts struct {
	n     [buckets]uint32
	total uint32
}

func bucketOf(d time.Duration) int {
	us := uint64(max(d/time.Microsecond, 1)) << fine
	e := bits.Len64(us) - 1 - fine
	return min(e<<fine+int(us>>e&(1<<fine-1)), buckets-1)
}

func (c *counts) sum(o *counts) {
	for i, n := range o.n {
		c.n[i] += n
	}
	c.total += o.total
}

func (c *counts) halve() {
	c.total = 0
	for i := range c.n {
		c.n[i] /= 2
		c.total += c.n[i]
	}
}

// p99 returns the upper edge of the bucket in which the 99th percentile is.
func (c *counts) p99() time.Duration {
	left := int64(c.total / 100)
	for i := buckets - 1; i >= 0; i-- {
		if left -= int64(c.n[i]); left < 0 {
			e, sub := i>>fine, uint64(i&(1<<fine-1))
			return time.Duration((1<<fine+sub+1)<<e) * time.Microsecond >> fine
		}
	}
	return 0
}
