package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// pacedWriters make durable 4 KiB writes at a steady pace, each to a medium of its own.
type pacedWriters struct {
	store loadedStore
	stop  func()

	mu        sync.Mutex // mu guards the fields below.
	period    time.Duration
	written   []time.Time // Each medium had its last acknowledgement then.
	writes    []int
	latencies []time.Duration
	errors    []error // Servers that were running have returned these.
}

// pacedLimit is how long a writer waits for an answer.
const pacedLimit = 3 * time.Minute

// startWriters starts one writer for each medium. Writers with different lanes write to different blocks.
func startWriters(ctx context.Context, store loadedStore, media, lane int, period time.Duration) *pacedWriters {
	w := &pacedWriters{store: store, period: period, written: make([]time.Time, media), writes: make([]int, media)}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	w.stop = func() {
		cancel()
		wg.Wait()
	}
	for i := range media {
		wg.Go(func() {
			for pause := rand.N(period); retry.Sleep(ctx, pause) == nil; pause = time.Second / 4 {
				c := store.clientOf(i, lane)
				if err := w.writeThrough(ctx, i, c); ctx.Err() == nil && !c.lostServer() {
					w.mu.Lock()
					w.errors = append(w.errors, err)
					w.mu.Unlock()
				}
			}
		})
	}
	return w
}

// mediumClient is a way to one medium through one server.
type mediumClient struct {
	dial       func(context.Context) (write func(context.Context) error, close func(), err error)
	lostServer func() bool // A client of a cluster then goes to another server, and its program sees no error.
}

func (w *pacedWriters) writeThrough(ctx context.Context, i int, c mediumClient) error {
	dialing, cancel := context.WithTimeout(ctx, pacedLimit)
	defer cancel()
	write, hangUp, err := c.dial(dialing)
	if err != nil {
		return err
	}
	defer hangUp()
	for period := time.Duration(-1); ; {
		begun := time.Now()
		writing, cancel := context.WithTimeout(ctx, pacedLimit)
		err := write(writing)
		if cancel(); err != nil {
			return err
		}
		w.mu.Lock()
		w.written[i], w.latencies = time.Now(), append(w.latencies, time.Since(begun))
		w.writes[i]++
		pause := w.period - time.Since(begun)
		if period >= 0 && w.period > period { // The writers spread over the longer period, or they would come in bursts.
			pause = rand.N(w.period)
		}
		period = w.period
		w.mu.Unlock()
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (w *pacedWriters) setPeriod(period time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.period = period
}

// writersProgress is the state of the writers at one moment.
type writersProgress struct {
	written   []time.Time
	writes    []int
	latencies []time.Duration
	errors    []error
}

func (w *pacedWriters) progress() writersProgress {
	w.mu.Lock()
	defer w.mu.Unlock()
	return writersProgress{slices.Clone(w.written), slices.Clone(w.writes), w.latencies, w.errors}
}

// writtenSince counts the media that have had an acknowledgement since then.
func (w *pacedWriters) writtenSince(then time.Time) int {
	return len(slices.DeleteFunc(w.progress().written, then.After))
}

// longestWait watches for some time. It returns the longest that one of the chosen media went without an acknowledgement.
func (w *pacedWriters) longestWait(ctx context.Context, length time.Duration, chosen func(medium int) bool) (longest time.Duration) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	for range retry.Every(ctx, 100*time.Millisecond) {
		for i, written := range w.progress().written {
			if chosen(i) {
				longest = max(longest, min(time.Since(written), time.Since(begun)))
			}
		}
	}
	return longest
}

// latencyOver waits, and returns the time within which nine in ten of the writes that ended meanwhile were acknowledged.
func (w *pacedWriters) latencyOver(ctx context.Context, length time.Duration) time.Duration {
	from := len(w.progress().latencies)
	_ = retry.Sleep(ctx, length) // The scenario ends with ctx.
	sorted := slices.Sorted(slices.Values(w.progress().latencies[from:]))
	if len(sorted) == 0 {
		return length
	}
	return sorted[len(sorted)*9/10]
}

// rateOver waits, and returns the writes a second, and those of the slowest medium as a part of the average.
func rateOver(ctx context.Context, length time.Duration, lanes ...*pacedWriters) (rate, slowest float64) {
	writes, total := make([]int, len(lanes[0].writes)), 0
	count := func(sign int) {
		for _, w := range lanes {
			for i, n := range w.progress().writes {
				writes[i] += sign * n
				total += sign * n
			}
		}
	}
	count(-1)
	_ = retry.Sleep(ctx, length) // The scenario ends with ctx.
	count(+1)
	return float64(total) / length.Seconds(), float64(slices.Min(writes)*len(writes)) / float64(max(total, 1))
}
