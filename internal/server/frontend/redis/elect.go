package redis

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// The first server that a Sentinel asks for a name is elected in the catalog, and stays the master until it stops, loses
// its lease or is cut off. All Sentinels thus agree on an address that moves and the opening of a database leave alone.

const (
	electionPrefix = "sentinel-"
	// electTimeout bounds the elections of one lookup, so that a Sentinel still gets its answer in time.
	electTimeout = askTimeout / 2
	// campaignPause is how long a server stands for nothing after a lookup whose elections had no winner, as in a full catalog.
	campaignPause = 3 * time.Second
	// resignTimeout bounds one attempt to resign. After a stop, the end of the lease does the rest.
	resignTimeout = 2 * time.Second
	// cutOffAfter is how long a server must be cut off before it resigns. The first report of a fault can blame the wrong server.
	cutOffAfter = 1500 * time.Millisecond
	// parallelElections is how many elections one call changes at a time.
	parallelElections = 16
)

// electionsOf returns how the names of a port's elections begin.
func electionsOf(name string) string {
	return fmt.Sprintf("%s%016x-", electionPrefix, xxhash.Sum64String(name))
}

// election names the election for a user's database. Servers that differ in TLS or logins have separate masters.
func (t *topology) election(user, name string) string {
	return fmt.Sprintf("%s%016x", electionsOf(name), xxhash.Sum64String(fmt.Sprint(t.self.TLS, t.self.Login, request(user, name).Name)))
}

// serve opens the ports of some names, and stands for those that have no master. After an error, ports may be 0.
func (t *topology) serve(ctx context.Context, user string, names []string) ([]resp.Port, error) {
	numbers, err := make([]int, len(names)), fmt.Errorf("this server is stopping: %w", atoll.ErrUnavailable)
	if !t.resigned.Load() {
		numbers, err = t.ports.open(ctx, user, names)
	}
	electing, cancel := context.WithTimeout(ctx, electTimeout)
	defer cancel()
	var campaigns sync.WaitGroup
	var decided atomic.Bool
	slots := make(chan struct{}, parallelElections)
	ports, vacant, eligible := make([]resp.Port, len(names)), false, t.mayCampaign()
	for i, name := range names {
		election := t.election(user, name)
		leader := t.front.env.Catalog.State().Leaders[election]
		ports[i] = resp.Port{Number: numbers[i], Elected: leader.String()}
		if eligible && leader.IsZero() && numbers[i] != 0 && electing.Err() == nil {
			vacant = true
			slots <- struct{}{}
			campaigns.Go(func() {
				if winner := t.front.env.Catalog.Elect(electing, t.front.env.Session(), election); !winner.IsZero() {
					ports[i].Elected = winner.String()
					decided.Store(true)
				}
				<-slots
			})
		}
	}
	campaigns.Wait()
	if now := time.Now(); decided.Load() {
		t.resignUnserved(electing)
	} else if vacant && ctx.Err() == nil {
		t.campaignFailed.Store(&now)
	}
	return ports, err
}

// mayCampaign reports whether this server stands in elections now.
func (t *topology) mayCampaign() bool {
	failed := t.campaignFailed.Load()
	return (failed == nil || time.Since(*failed) >= campaignPause) && !t.cutOff()
}

// cutOff reports whether broken links keep this server from most servers or nodes, while another could be the master.
func (t *topology) cutOff() bool {
	st := t.front.env.Catalog.State()
	links := st.Links()
	if !links.CutOff(t.front.env.Session().ID()) {
		return false
	}
	for _, p := range st.Processes {
		if alike(t.self, p.Sentinel) && p.Responsive() && !links.CutOff(p.ID) {
			return true
		}
	}
	return false
}

// resignUnserved gives up the names that have lost their ports, so that the elections of removed databases do not pile up.
func (t *topology) resignUnserved(ctx context.Context) {
	leaders := t.front.env.Catalog.State().Leaders // A name is served before it is won, so this must be read first.
	served := map[string]bool{}
	for name := range t.ports.serving.Range {
		served[electionsOf(name.(string))] = true
	}
	t.resign(ctx, leaders, func(election string) bool { return !served[election[:strings.LastIndex(election, "-")+1]] })
}

// resign gives up some of the elections that this server has won.
func (t *topology) resign(ctx context.Context, leaders map[string]atoll.UUID, chosen func(election string) bool) {
	cat, session := t.front.env.Catalog, t.front.env.Session()
	var resignations errgroup.Group
	resignations.SetLimit(parallelElections)
	for election, leader := range leaders {
		if leader == session.ID() && strings.HasPrefix(election, electionPrefix) && chosen(election) {
			resignations.Go(func() error { return cat.Abdicate(ctx, session, election) })
		}
	}
	if err := resignations.Wait(); err != nil {
		t.front.env.Log.Debug("Sentinel master not given up", "err", err)
	}
}

// resignAll gives up all the elections that this server has won.
func (t *topology) resignAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()
	t.resign(ctx, t.front.env.Catalog.State().Leaders, func(string) bool { return true })
}

// resignWhenCutOff gives up this server's masters whenever it stays cut off, until ctx ends. Its databases leave it then, and
// it may be unable to forward to them.
func (t *topology) resignWhenCutOff(ctx context.Context) {
	for ctx.Err() == nil {
		changed := t.front.env.Catalog.Changed()
		if !t.cutOff() {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		} else if retry.Sleep(ctx, cutOffAfter) == nil && t.cutOff() {
			t.resignAll(ctx)
		}
	}
}

// yield passes this server's masters and their clients on to other servers, before it stops.
func (t *topology) yield() {
	if len(t.others()) == 0 {
		return
	}
	t.front.gateway.YieldMasters(func() {
		t.resigned.Store(true)
		t.resignAll(context.Background())
	})
}
