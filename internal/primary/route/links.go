package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// linksEvery is how often a server publishes changes of its links and reconsiders its rank.
	linksEvery = 250 * time.Millisecond
	// forgetLink is how long a link's score outlives the other server's session, which a sick
	// server may lose and replace again and again.
	forgetLink = 30 * time.Second
)

// linkTable holds the scores of this server's links, by the other server's address.
type linkTable struct {
	mu     sync.Mutex
	scores map[string]linkScore
	// answered has the outcome of the last probe, also of one that was not scored.
	answered map[string]bool
}

// note records the outcome of a probe.
func (t *linkTable) note(address string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.answered == nil {
		t.answered = map[string]bool{}
	}
	t.answered[address] = ok
}

// Reachable reports whether a server has answered the last probe of its data port. It needs no quorum.
// known is false for a server that was not probed, such as one that is still starting.
func (rt *Router) Reachable(p catalog.Process) (answers, known bool) {
	if p.Wire == rt.session().Process().Wire {
		return true, true
	}
	rt.links.mu.Lock()
	defer rt.links.mu.Unlock()
	answers, known = rt.links.answered[p.Wire]
	return answers, known
}

// add scores a probe.
func (t *linkTable) add(address string, ok bool) (before, after linkScore) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.scores == nil {
		t.scores = map[string]linkScore{}
	}
	before = t.scores[address]
	after = before
	after.add(ok)
	t.scores[address] = after
	return before, after
}

func (t *linkTable) forget(address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.scores, address)
	delete(t.answered, address)
}

// down reports whether a link is broken and shows no sign of recovery.
func (t *linkTable) down(address string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.scores[address].broken && t.scores[address].failing
}

// failedLately reports whether a link has failed lately.
func (t *linkTable) failedLately() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.scores {
		if s.points > 0 {
			return true
		}
	}
	return false
}

// broken returns the sorted addresses of the broken links, as many as a record holds.
func (t *linkTable) broken() (addresses []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for address, s := range t.scores {
		if s.broken {
			addresses = append(addresses, address)
		}
	}
	slices.Sort(addresses)
	return addresses[:min(len(addresses), catalog.MaxUnreachable)]
}

// WatchLinks probes the other servers, publishes the results, and hands media over while another
// server is better connected. The caller already serves its API and AnswerProbes.
func (rt *Router) WatchLinks(ctx context.Context) (stop func() error) {
	return periodic.Start(ctx, rt.probeAll, rt.publishLinks, rt.giveWay)
}

// nextRound waits for linksEvery, and reports whether ctx is still live.
func nextRound(ctx context.Context) bool { return retry.Sleep(ctx, linksEvery) == nil }

// probeAll runs a prober for each address of the other servers until ctx ends.
func (rt *Router) probeAll(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	stops, seen := map[string]context.CancelFunc{}, map[string]time.Time{}
	for nextRound(ctx) {
		self := rt.session().Process().Wire
		for _, p := range rt.cat.State().Processes {
			if p.Probes && p.Wire != self {
				seen[p.Wire], seen[p.API] = time.Now(), time.Now()
			}
		}
		for address, at := range seen {
			if stops[address] == nil {
				probing, stop := context.WithCancel(ctx)
				stops[address] = stop
				wg.Go(func() {
					(&prober{rt: rt, address: address}).run(probing)
					rt.links.forget(address)
				})
			}
			if time.Since(at) > forgetLink {
				stops[address]()
				delete(stops, address)
				delete(seen, address)
			}
		}
	}
}

// publishLinks keeps the broken links in this server's record until ctx ends.
func (rt *Router) publishLinks(ctx context.Context) {
	for more := true; more; more = nextRound(ctx) {
		session, broken := rt.session(), rt.links.broken()
		// The catalog's copy also shows a write whose answer was lost.
		recorded := rt.cat.State().Processes[session.ID()]
		if !session.Valid() || recorded.Probes && slices.Equal(recorded.Unreachable, broken) {
			continue
		}
		if err := session.SetUnreachable(ctx, broken); err != nil {
			rt.log.Debug("links not published; retrying", "err", err)
		}
	}
}
