package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// crowd is one steady writer for each of many media.
type crowd struct {
	writers []*steadyWriter
	period  time.Duration // A writer begins a write this often, unless its last one still waits.

	latencies []time.Duration // Each acknowledged write adds one.
	errors    []string        // Servers that were running have returned these.
	stop      func()          // stop waits for the writes that are under way.
}

// steadyWriter overwrites one register. If its server goes away, it repeats the write at another, as clients of a cluster do.
type steadyWriter struct {
	*medium
	key     int
	at      *machine
	value   int64     // This was acknowledged last,
	written time.Time // at this time.
	writes  int
}

// startCrowd spreads the writers over the servers and over the period.
func (w *world) startCrowd(key int, period time.Duration) *crowd {
	c := &crowd{period: period}
	ctx, cancel := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	c.stop = func() {
		cancel()
		wg.Wait()
	}
	for i, m := range w.media {
		s := &steadyWriter{medium: m, key: key, at: w.machines[i%len(w.machines)]}
		c.writers = append(c.writers, s)
		wg.Go(func() {
			time.Sleep(time.Duration(w.rng.Int64N(int64(period) + 1)))
			for ; ctx.Err() == nil; time.Sleep(time.Second / 4) {
				if up := filter(w.machines, (*machine).isUp); len(up) > 0 && !s.at.isUp() {
					s.at = pick(w, up...)
				}
				if p := s.at.process; s.at.isUp() {
					if err := c.write(ctx, s); err != nil && s.at.process == p && s.at.isUp() {
						c.errors = append(c.errors, s.name+" at "+s.at.name+": "+err.Error())
					}
				}
			}
		})
	}
	return c
}

func (m *machine) isUp() bool { return m.serves() && m.down == 0 }

// write writes through one connection, until that fails or running ends.
func (c *crowd) write(running context.Context, s *steadyWriter) error {
	w, p := s.w, s.at.process
	connected, cancel := context.WithCancel(w.ctx)
	defer cancel()
	go func() { // A mount would wait for its server's return.
		select {
		case <-p.ended:
			cancel()
		case <-connected.Done():
		}
	}()
	return s.connect(s.at, s.name, func(conn connection) error {
		for period := c.period; ; {
			began, value := time.Now(), 14*w.nextID()+8 // Such a value has 4 KiB in a database too.
			ctx, cancel := context.WithTimeout(connected, requestLimit)
			err := conn.write(ctx, s.key, 1, value)
			if cancel(); err != nil {
				return err
			}
			s.value, s.written = value, time.Now()
			s.writes++
			if c.latencies = append(c.latencies, time.Since(began)); len(c.latencies)%8 == 0 {
				w.now() // Events pace the garbage collector.
			}
			pause := c.period - time.Since(began)
			if c.period > period { // The writers spread over the longer period, or they would come in bursts.
				pause = time.Duration(w.rng.Int64N(int64(c.period)))
			}
			if period = c.period; retry.Sleep(running, pause) != nil || running.Err() != nil {
				return nil
			}
		}
	})
}

// unwrittenSince returns the writers that have had no acknowledgement since then.
func unwrittenSince(writers []*steadyWriter, then time.Time) []*steadyWriter {
	return filter(writers, func(s *steadyWriter) bool { return !s.written.After(then) })
}

// latencyOver waits, and returns the time within which nine in ten of the writes that ended meanwhile were acknowledged.
func (c *crowd) latencyOver(length time.Duration) time.Duration {
	from := len(c.latencies)
	time.Sleep(length)
	if len(c.latencies) == from {
		return length
	}
	sorted := slices.Sorted(slices.Values(c.latencies[from:]))
	return sorted[len(sorted)*9/10]
}

// checkValues demands that each register has the value that was acknowledged last.
func (c *crowd) checkValues() {
	concurrently(c.writers, func(s *steadyWriter) {
		ctx, cancel := context.WithTimeout(s.w.ctx, requestLimit)
		defer cancel()
		s.w.must("read "+s.name, s.connect(s.at, s.name, func(conn connection) error {
			got, err := conn.read(ctx, s.key, 1)
			if err == nil && got[0] != s.value {
				s.w.failf("%s[%d] is %d, but %d was acknowledged last", s.name, s.key, got[0], s.value)
			}
			return err
		}))
	})
}
