package chaos

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// statusLead is how much sooner than a client status may notice that an outage is over.
const statusLead = 5 * time.Second

// span is a part of a round.
type span struct{ from, to int64 }

// healthyAnswer is a call of status that returned HEALTHY.
type healthyAnswer struct {
	span
	server string
}

// pollStatus records when a server says HEALTHY. A server that does not answer claims nothing.
func (r *Registers) pollStatus(ctx context.Context, s *Server) {
	for retry.Sleep(ctx, time.Second) == nil {
		asked := r.now()
		if s.Healthy(ctx) == nil {
			r.mu.Lock()
			r.healthy = append(r.healthy, healthyAnswer{span{asked, r.now()}, s.Name})
			r.mu.Unlock()
		}
	}
}

// MarkRepair notes that the fault is about to end. Later waits are not held against status, since
// TCP's backoff prolongs them in a healthy cluster; healthWatch covers that time.
func (r *Registers) MarkRepair() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.repaired = min(r.repaired, r.now())
}

// waits returns the spans from a client's first attempt to its next success, or to end.
func (c *registerClient) waits(end int64) (all []span) {
	var from int64
	retrying := false
	for _, o := range c.ops {
		if c.writer && !retrying { // A reader's failures are not recorded, so its last success counts.
			from = o.call
		}
		retrying = o.unknown()
		if !retrying {
			all = append(all, span{from, min(o.ret, end)})
			from = o.ret
		}
	}
	return append(all, span{from, end})
}

// JudgeStatus fails if any server said HEALTHY during the fault while a client of any server had
// waited for the limit. It is called after Stop.
func (r *Registers) JudgeStatus(limit time.Duration) error {
	for _, c := range r.clients {
		if c.at == nil {
			continue
		}
		for _, wait := range c.waits(r.repaired) {
			for _, a := range slices.Backward(r.healthy) {
				if waited := time.Duration(a.from - wait.from); waited >= limit && a.to+int64(statusLead) <= wait.to {
					return wrongf("status at %s said HEALTHY at %s, when %s had waited %v for %s; its last error: %v",
						a.server, r.clock(a.from), c.name, waited.Round(time.Second), c.medium, c.lastErr)
				}
			}
		}
	}
	return nil
}

// LongestWrite returns how long a writer of the medium at one of the servers has waited during the
// fault, with its retries. It is called after Stop.
func (r *Registers) LongestWrite(medium string, servers []*Server) (longest time.Duration) {
	for _, c := range r.clients {
		if c.writer && c.medium == medium && slices.Contains(servers, c.at) {
			for _, wait := range c.waits(r.repaired) {
				longest = max(longest, time.Duration(wait.to-wait.from))
			}
		}
	}
	return longest.Round(time.Millisecond)
}
