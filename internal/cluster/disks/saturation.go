package disks

import (
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/storage/node"
)

const (
	// saturatedWait is the mean time of requests from which a disk counts as saturated. Writers keep their large batches
	// within half of it, so a bulk load alone stays below.
	saturatedWait = time.Second
	// A verdict changes once the opposite has held for this long, which a disk that spins up does not reach.
	saturatedAfter = 5 * time.Second
)

// saturationGauge tells a saturated disk from one that is well used, and from one that hangs. It does no I/O.
type saturationGauge struct {
	mu        sync.Mutex
	work      node.Work // These were the counters at the last observation.
	appended  time.Time // An append was last seen to succeed at this time.
	slowSince time.Time // slowSince is zero unless the last requests were slow.
	lastSlow  time.Time
	saturated bool
}

// observe takes a node's counters and the age of its probe. appends says that an append has succeeded within hangAfter.
func (g *saturationGauge) observe(now time.Time, w node.Work, probeAge time.Duration) (saturated, appends bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.Requests < g.work.Requests { // The node was opened again.
		g.work = node.Work{}
	}
	if w.Appends > g.work.Appends {
		g.appended = now
	}
	ended, wait := w.Requests-g.work.Requests, probeAge
	if ended > 0 {
		wait = (w.All - g.work.All) / time.Duration(ended)
	}
	g.work = w
	if wait >= saturatedWait {
		if g.slowSince.IsZero() {
			g.slowSince = now
		}
		g.lastSlow = now
		g.saturated = g.saturated || now.Sub(g.slowSince) >= saturatedAfter
	} else if calm := now.Sub(g.lastSlow) >= saturatedAfter; calm || ended > 0 { // A second without an answer proves nothing.
		g.slowSince, g.saturated = time.Time{}, g.saturated && !calm
	}
	return g.saturated, now.Sub(g.appended) < hangAfter
}
