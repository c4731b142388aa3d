package health

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// processorProbeEvery is no multiple of a control group's period of 100 ms, at whose start nothing waits.
	processorProbeEvery = 430 * time.Millisecond
	// The verdict is the median of the probes of the last processorWindow, and of at least processorProbes. So one
	// long pause, as of a suspended machine, does not count.
	processorWindow = 10 * time.Second
	processorProbes = 5
)

// processorGauge measures how long work waits for a processor, by how late a goroutine runs after a timer and a
// yield. That covers the server's own load, other programs, the limit of a control group and a hypervisor alike.
// A processor that is fully used by work that keeps up has a short queue, and does not count.
type processorGauge struct {
	mu     sync.Mutex
	probes []processorProbe
}

type processorProbe struct {
	at   time.Time
	wait time.Duration
}

// run probes until ctx ends. yield waits behind the work that is ready to run.
func (g *processorGauge) run(ctx context.Context, yield func()) {
	for {
		due := time.Now().Add(processorProbeEvery)
		if retry.Sleep(ctx, processorProbeEvery) != nil {
			return
		}
		yield()
		g.add(processorProbe{time.Now(), time.Since(due)})
	}
}

func (g *processorGauge) add(p processorProbe) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.probes = append(g.probes, p)
	for len(g.probes) > processorProbes && p.at.Sub(g.probes[0].at) > processorWindow {
		g.probes = g.probes[1:]
	}
}

// wait returns the usual wait, or 0 before there are enough probes.
func (g *processorGauge) wait() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.probes) < processorProbes {
		return 0
	}
	var waits []time.Duration
	for _, p := range g.probes {
		waits = append(waits, p.wait)
	}
	slices.Sort(waits)
	return waits[len(waits)/2]
}
