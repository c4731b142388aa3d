package route

import (
	"sync"
	"time"
)

// Full probes are costly, so they pause while the cluster is idle. The first request to another server resumes them, before
// it can fail. They resume at all servers, because a ranking by the links of only one could blame the wrong server.

// idleAfter is how long full probes go on after a request. It exceeds the time for which one may hang.
const idleAfter = 15 * time.Second

// linkUse tracks when links were last needed.
type linkUse struct {
	nodeRequests func() uint64

	mu        sync.Mutex
	requests  uint64 // requests is the last result of nodeRequests.
	here      time.Time
	elsewhere time.Time
}

// noteElsewhere records that another server needs its links.
func (u *linkUse) noteElsewhere() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.elsewhere = time.Now()
}

// Idle reports whether no server has lately sent a request to another, and no link has lately failed.
func (rt *Router) Idle() bool { return rt.probeWanted() == probeShort }

// probeWanted returns the kind of probe that the use and the health of the links call for.
func (rt *Router) probeWanted() probeKind {
	u, st, failedLately := &rt.use, rt.cat.State(), rt.links.failedLately()
	u.mu.Lock()
	defer u.mu.Unlock()
	requests, forwarded := u.nodeRequests(), rt.leases.used.Swap(false)
	if forwarded || failedLately || requests != u.requests || u.here.IsZero() {
		u.requests, u.here = requests, time.Now()
	}
	if time.Since(u.here) < idleAfter {
		return probeBusy
	}
	if time.Since(u.elsewhere) < 2*probePause(st)+probeTimeout {
		return probeFull
	}
	for _, p := range st.Processes { // The probes of a server with broken links may not arrive.
		if p.Challenged || len(p.Unreachable) > 0 {
			return probeFull
		}
	}
	return probeShort
}
