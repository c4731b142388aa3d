// Package progress lets long work say how far it has got, and ends it only when it stops advancing.
//
// A Meter travels in the work's context. The work advances it, the API passes its reports on to the
// caller's meter, and WithTimeout watches it. All methods may be called concurrently, and all but Watch
// on a nil Meter.
package progress

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Meter has the state of one piece of work.
type Meter struct {
	display Display // Only a client's meter has a display.

	mu      sync.Mutex
	report  Report
	changes uint64    // changes counts the updates of report.
	last    time.Time // last is when the work last advanced.
	pauses  int       // The work cannot time out while pauses is positive.
}

// Display shows reports to a user.
type Display interface {
	Show(Report)
	Hide()
}

type meterKey struct{}

// From returns the meter of ctx, or nil.
func From(ctx context.Context) *Meter {
	m, _ := ctx.Value(meterKey{}).(*Meter)
	return m
}

// WithMeter returns a context that has a meter, which is that of ctx if there is one.
func WithMeter(ctx context.Context) context.Context {
	if From(ctx) != nil {
		return ctx
	}
	return context.WithValue(ctx, meterKey{}, &Meter{})
}

// WithClient returns a context with a new meter for work that a server does. Its time runs only within Await.
func WithClient(ctx context.Context, d Display) context.Context {
	return context.WithValue(ctx, meterKey{}, &Meter{display: d, pauses: 1})
}

func (m *Meter) update(change func(*Report)) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.report)
	m.changes++
	m.last = time.Now()
}

// Step begins a part of the work. total is 0 if it is unknown.
func (m *Meter) Step(name string, unit Unit, total int64) {
	m.update(func(r *Report) { r.Step, r.Unit, r.Done, r.Total = name, unit, 0, total })
}

// Add advances the work. It counts n unless the step has another unit.
func (m *Meter) Add(unit Unit, n int64) {
	m.update(func(r *Report) {
		if r.Unit == "" || r.Unit == unit {
			r.Unit, r.Done = unit, r.Done+n
		}
	})
}

// Found notes a problem, for a caller who does not get the final answer. Only the first few are kept.
func (m *Meter) Found(problem string) {
	problem = problem[:min(len(problem), maxProblemBytes)]
	m.update(func(r *Report) {
		if len(r.Problems) < maxProblems && !slices.Contains(r.Problems, problem) {
			r.Problems = append(slices.Clip(r.Problems), problem)
		}
	})
}

// Relay takes over the report of a server that does the work. A report without a position is no progress.
func (m *Meter) Relay(from Report) {
	if from.Step == "" && from.Unit == "" {
		return
	}
	m.update(func(r *Report) { *r = from })
	if m != nil && m.display != nil {
		m.display.Show(from)
	}
}

// Unmetered runs a step that cannot report, and counts its time as progress. Something else must bound the step's
// waits, such as the timeouts of the work that it queues behind.
func (m *Meter) Unmetered(name string, step func() error) error {
	if m != nil {
		m.Step(name, "", 0)
		m.pause(+1)
		defer m.pause(-1)
	}
	return step()
}

// Await lets the time of a client's meter run until done is called, which also clears the display.
func (m *Meter) Await() (done func()) {
	if m == nil || m.display == nil {
		return func() {}
	}
	m.pause(-1)
	return func() {
		if m.pause(+1) {
			m.display.Hide()
		}
	}
}

func (m *Meter) pause(delta int) (paused bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pauses += delta
	m.last = time.Now()
	return m.pauses > 0
}

// Report returns the latest state.
func (m *Meter) Report() Report {
	if m == nil {
		return Report{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report
}

// Watch calls send at the end of the first interval, and of each later one in which the work has advanced. stop waits
// for a running call. Work that ends within one interval costs no goroutine.
func (m *Meter) Watch(interval time.Duration, send func(Report)) (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer
	var sent uint64
	first, stopped := true, false
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(interval, func() {
		mu.Lock()
		defer mu.Unlock()
		if stopped {
			return
		}
		m.mu.Lock()
		r, advanced := m.report, first || m.changes != sent || m.pauses > 0
		first, sent = false, m.changes
		m.mu.Unlock()
		if advanced {
			send(r)
		}
		timer.Reset(interval)
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		timer.Stop()
	}
}
