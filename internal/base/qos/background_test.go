package qos

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"
)

// users are simulated: their latency depends on how much is moved beside them.
type users struct {
	t    *tide
	now  time.Time
	rng  *rand.Rand
	rate int                               // operations a second, 0 for none
	took func(speed float64) time.Duration // median at a speed of background work
	work float64                           // bytes a second that the disk could do for it
}

// run lets time pass and returns the mean speed of background work and the 99th
// percentiles that users saw, with and without it.
func (u *users) run(d time.Duration) (speed float64, with, without time.Duration) {
	const tick = time.Millisecond
	var seen [2 * latencies]counts
	var all [2]counts
	moved, busy := 0., 0.
	for end := u.now.Add(d); u.now.Before(end); u.now = u.now.Add(tick) {
		if u.t.due(u.now) {
			u.t.step(u.now, &seen)
			seen = [2 * latencies]counts{}
		}
		done := 0.
		for done < u.work*tick.Seconds() {
			if u.t.phase != working || u.t.next.After(u.now) && !u.t.free(u.now) {
				break
			}
			u.t.take(64<<10, u.now)
			done += 64 << 10
		}
		moved += done
		busy = 0.9*busy + 0.1*done/tick.Seconds()
		for range u.rate / 1000 {
			took := time.Duration(float64(u.took(busy)) * (0.8 + 0.4*u.rng.Float64()))
			b := bucketOf(took)
			seen[2*OfNodeRead].n[b]++
			seen[2*OfNodeRead].total++
			i := 0
			if u.t.phase != working {
				i = 1
			}
			all[i].n[b]++
			all[i].total++
		}
	}
	return moved / d.Seconds(), all[0].p99(), all[1].p99()
}

func newUsers(rate int, took func(float64) time.Duration) *users {
	return &users{t: &tide{}, now: time.Unix(1e9, 0), rng: rand.New(rand.NewPCG(1, 2)), rate: rate, took: took, work: 1 << 30}
}

func TestBackgroundHasAllOfAnIdleDisk(t *testing.T) {
	u := newUsers(0, nil)
	if speed, _, _ := u.run(5 * time.Second); speed < 0.99*u.work {
		t.Errorf("%.0f of %.0f bytes a second", speed, u.work)
	}
}

// The latency of users doubles at 300 MB/s of background work and goes on rising:
// it must be held below that, and not far below.
func TestBackgroundYieldsToUsers(t *testing.T) {
	u := newUsers(5000, func(speed float64) time.Duration {
		return time.Duration(float64(time.Millisecond) * (1 + speed/300e6))
	})
	u.run(10 * time.Second)
	speed, with, without := u.run(20 * time.Second)
	if with > 2*without || speed < 60e6 || speed > 300e6 {
		t.Errorf("%.0f MB/s; 99th percentile %v, without %v", speed/1e6, with, without)
	}
	u.rate = 0
	u.run(time.Second)
	if speed, _, _ = u.run(time.Second); speed < 0.99*u.work {
		t.Errorf("when the users are gone: %.0f of %.0f bytes a second", speed, u.work)
	}
}

// Where background work is in nobody's way it gets nearly all, whoever is busy.
func TestBackgroundBesideUsersItDoesNotDisturb(t *testing.T) {
	u := newUsers(5000, func(float64) time.Duration { return 300 * time.Microsecond })
	u.run(10 * time.Second)
	if speed, _, _ := u.run(10 * time.Second); speed < 0.8*u.work {
		t.Errorf("%.0f of %.0f bytes a second", speed, u.work)
	}
}

func TestBackgroundWaitEndsWithItsContext(t *testing.T) {
	b := NewBackground()
	b.Note(OfNodeRead, 4096, time.Millisecond)
	ctx, cancel := context.WithCancel(t.Context())
	if err := b.Wait(ctx, 1<<20); err != nil {
		t.Fatal(err)
	}
	b.mu.phase, b.mu.end = still, time.Now().Add(time.Hour)
	time.AfterFunc(10*time.Millisecond, cancel)
	if err := b.Wait(ctx, 1<<20); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := (*Background)(nil).Wait(t.Context(), 1); err != nil {
		t.Error(err)
	}
}

func TestBuckets(t *testing.T) {
	for _, d := range []time.Duration{time.Microsecond, 7 * time.Microsecond, 33 * time.Microsecond, 1234 * time.Microsecond, time.Second} {
		var c counts
		c.n[bucketOf(d)], c.total = 1, 1
		if got := c.p99(); got < d || float64(got) > 1.14*float64(d)+1e3 {
			t.Errorf("%v is in the bucket up to %v", d, got)
		}
	}
}
