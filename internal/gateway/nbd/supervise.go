package nbd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// superviseEvery is how often a supervised pool looks for stalled requests.
	superviseEvery = time.Second
	// silentAfter is how long their server may then take to greet, and locateTimeout bounds the search for another.
	silentAfter   = 2 * time.Second
	locateTimeout = 15 * time.Second
)

// Supervise fails the pool's requests with ErrUnreachable if they stall, their server greets no new connection, and
// the export's present URIs, which locate returns, no longer include that server. A server that is only slow is never
// left, because its writes could be applied after their retries. Call it at most once, before the pool is shared.
func (p *Pool) Supervise(locate func(context.Context) ([]string, error)) {
	ctx, cancel := context.WithCancel(context.Background())
	p.stopSupervisor = cancel
	p.supervisor.Go(func() {
		addr, marks := p.clients[0].addr, make([]uint64, len(p.clients))
		for retry.Sleep(ctx, superviseEvery) == nil {
			if p.stalled(marks) && !greets(ctx, addr) && replaced(ctx, addr, locate) {
				for _, c := range p.clients {
					c.fail(fmt.Errorf("server %v is silent, and another has taken over: %w", addr, atoll.ErrUnreachable))
				}
				return
			}
		}
	})
}

// stalled reports whether a request has waited since the last call, which left each connection's last cookie in marks.
func (p *Pool) stalled(marks []uint64) (found bool) {
	for i, c := range p.clients {
		c.mu.Lock()
		for cookie := range c.mu.pending {
			found = found || cookie <= marks[i]
		}
		marks[i] = c.mu.cookie
		c.mu.Unlock()
	}
	return found
}

func greets(ctx context.Context, addr Address) bool {
	addr.TLS = false // The greeting comes before TLS.
	d, err := connect(ctx, addr, DialOptions{GreetTimeout: silentAfter})
	if err == nil {
		_ = d.nc.Close() // The connection has served its purpose.
	}
	return err == nil
}

func replaced(ctx context.Context, addr Address, locate func(context.Context) ([]string, error)) bool {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	uris, err := locate(ctx)
	return err == nil && len(uris) > 0 && !slices.ContainsFunc(uris, func(uri string) bool {
		a, err := ParseURI(uri)
		return err == nil && a.Addr == addr.Addr
	})
}
