package attach

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

const (
	// refreshEvery is how often the gateway list is renewed, with the access keys in it, which last a day. A failed
	// round of connections renews it too, at most once in refreshPause.
	refreshEvery = 10 * time.Minute
	refreshPause = time.Second
	// refreshTimeout bounds each step of a refresh.
	refreshTimeout = 5 * time.Second
	// demoteFor is how long a gateway that did not answer is tried last.
	demoteFor = time.Minute
)

// gateways are the addresses at which the volume can be opened.
type gateways struct {
	stale chan struct{}
	mu    struct {
		sync.Mutex
		list    []nbd.Address // The preferred address comes first.
		used    nbd.Address   // The last address used is kept even if a new list lacks it.
		demoted map[string]time.Time
	}
}

// inOrder returns the addresses to try. Those that timed out recently come last.
func (g *gateways) inOrder() []nbd.Address {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.mu.demoted, func(_ string, since time.Time) bool { return time.Since(since) > demoteFor })
	list := slices.Clone(g.mu.list)
	slices.SortStableFunc(list, func(a, b nbd.Address) int { return g.mu.demoted[a.Addr].Compare(g.mu.demoted[b.Addr]) })
	return list
}

func (g *gateways) demote(addr nbd.Address) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.demoted == nil {
		g.mu.demoted = map[string]time.Time{}
	}
	g.mu.demoted[addr.Addr] = time.Now()
}

func (g *gateways) use(addr nbd.Address) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.used = addr
	delete(g.mu.demoted, addr.Addr)
}

// set replaces the list. With keep, the old addresses stay behind the new ones.
func (g *gateways) set(list []nbd.Address, keep bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if keep {
		list = append(list, g.mu.list...)
	}
	g.mu.list = nil
	for _, a := range append(list, g.mu.used) {
		if a.Addr != "" && !slices.ContainsFunc(g.mu.list, func(b nbd.Address) bool { return a.Addr == b.Addr }) {
			g.mu.list = append(g.mu.list, a)
		}
	}
}

// expire asks for a new list.
func (g *gateways) expire() {
	select {
	case g.stale <- struct{}{}:
	default:
	}
}

// refreshGateways renews the list until ctx ends. Connections do not wait for that.
func (v *Volume) refreshGateways(ctx context.Context) {
	for {
		select {
		case <-v.gateways.stale:
		case <-time.After(refreshEvery):
		case <-ctx.Done():
			return
		}
		asked, cancel := context.WithTimeout(ctx, refreshTimeout)
		described, err := v.describe(asked)
		cancel()
		if err == nil { // After an error, the old list stays in use.
			v.findGateways(ctx, described)
		} else if v.o.Redial != nil {
			if c, err := v.o.Redial(); err == nil {
				v.api.Swap(c).Close()
			}
		}
		_ = retry.Sleep(ctx, refreshPause)
	}
}

// findGateways lists the primary's addresses, the socket of the server that the API belongs to, and the TCP addresses
// of all gateways. If a call fails, it keeps the old addresses too.
func (v *Volume) findGateways(ctx context.Context, described *atollv1.Volume) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	var sockets, remote []nbd.Address
	var pattern nbd.Address // pattern supplies the access key and the TLS mode.
	for _, a := range parseURLs(described.Urls) {
		if a.Network == "unix" {
			sockets = append(sockets, a)
		} else {
			remote, pattern = append(remote, a), a
		}
	}
	status, err := v.api.Load().Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	complete := err == nil
	if complete {
		remote = append(remote, tcpGateways(status.Processes, pattern)...)
	}
	// A list of volumes is not forwarded, so it has the addresses of the server that answers.
	listed, err := v.api.Load().Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Limit: 1})
	complete = complete && err == nil
	if err == nil && len(listed.Volumes) > 0 {
		own := parseURLs(listed.Volumes[0].Urls)
		sockets = append(sockets, slices.DeleteFunc(own, func(a nbd.Address) bool { return a.Network != "unix" })...)
	}
	v.gateways.set(append(sockets, remote...), !complete)
}

func parseURLs(urls []string) (list []nbd.Address) {
	for _, u := range urls {
		if a, err := nbd.ParseURI(u); err == nil {
			list = append(list, a)
		}
	}
	return list
}

// tcpGateways returns the servers' NBD addresses in the form of pattern. It skips a loopback address, which may
// belong to another machine, unless the whole server listens on loopback.
func tcpGateways(servers []*atollv1.Process, pattern nbd.Address) (list []nbd.Address) {
	for _, p := range servers {
		if local := atoll.Loopback(p.Nbd); p.Nbd != "" && (!local || atoll.Loopback(p.Api)) {
			list = append(list, nbd.Address{Network: "tcp", Addr: p.Nbd, TLS: pattern.TLS || !local, Export: pattern.Export})
		}
	}
	return list
}
