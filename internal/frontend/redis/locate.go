package redis

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/listen"
	"github.com/atollstore/atoll/internal/route"
)

// askTimeout is how long another server may take to name its ports before clients are sent elsewhere.
const askTimeout = time.Second

// ClientHost returns the host by which clients reach a Redis gateway on addr, given the address
// that the server's API listens on and the host that it advertises, if any.
func ClientHost(addr, api, advertised string) string {
	host := hostOf(addr)
	if host == "" || net.ParseIP(host).IsUnspecified() || host == hostOf(api) && !listen.Loopback(addr) {
		return cmp.Or(advertised, hostOf(api))
	}
	return host
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// suits reports whether the clients of self can use another server with the same settings.
func suits(self, other *catalog.Process) bool {
	ours, theirs := self.Sentinel, other.Sentinel
	sameMachine := hostOf(self.Wire) == hostOf(other.Wire) || listen.Loopback(self.Wire) && listen.Loopback(other.Wire)
	return theirs.Addr != "" && theirs.TLS == ours.TLS && theirs.Login == ours.Login && (sameMachine || !listen.Loopback(theirs.Addr)) &&
		!other.Challenged && !other.Duty.Leaving && self.Linked(other)
}

func (t *topology) process() catalog.Process {
	self := t.front.env.Session().Process()
	self.Sentinel = t.self
	return self
}

// others returns the servers that this one may send its clients to.
func (t *topology) others() []*route.Remote {
	self := t.process()
	all, _ := t.front.env.Router.Servers()
	return slices.DeleteFunc(all, func(r *route.Remote) bool { return !suits(&self, &r.Process) })
}

// choose returns a database's primary if it is among the servers. Otherwise a hash decides, so that all
// Sentinels send the clients to one server, which then opens the database or forwards to it.
func choose(servers []*route.Remote, name string, primary atoll.UUID) *route.Remote {
	if i := slices.IndexFunc(servers, func(r *route.Remote) bool { return r.Process.ID == primary }); i >= 0 {
		return servers[i]
	}
	weight := func(r *route.Remote) uint64 { return xxhash.Sum64String(r.Process.Wire + " " + name) }
	return slices.MaxFunc(servers, func(a, b *route.Remote) int { return cmp.Compare(weight(a), weight(b)) })
}

// locate returns an address for each database, ordered by name, and an error if some have none. It opens no database.
//
// It names only servers that have just answered. A dead primary keeps its lease for seconds, and node-redis
// never gives up on an address.
func (t *topology) locate(ctx context.Context, user string, list []database) (masters []resp.Master, failed error) {
	ids := make([]atoll.MediumID, len(list))
	for i, d := range list {
		ids[i] = d.id
	}
	heads, err := t.front.env.Catalog.HeadsOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	self := &route.Remote{Process: t.process()}
	for servers := append(t.others(), self); len(list) > 0; {
		batches := map[*route.Remote][]database{}
		for _, d := range list {
			server := choose(servers, request(user, d.name).Name, heads[d.id].Process)
			batches[server] = append(batches[server], d)
		}
		list = nil
		for server, batch := range batches {
			ports, err := t.portsAt(ctx, server, server == self, user, batch)
			for i, d := range batch {
				switch head := heads[d.id]; {
				case i < len(ports) && ports[i] != 0:
					isPrimary, primary := server.Process.ID == head.Process, t.front.env.Catalog.State().Processes[head.Process]
					masters = append(masters, resp.Master{
						Name: d.name, Addr: net.JoinHostPort(hostOf(server.Process.Sentinel.Addr), strconv.Itoa(ports[i])), Epoch: head.Epoch,
						RemotePrimary: isPrimary && server != self, Provisional: !isPrimary && primary.Sentinel.Addr != "",
					})
				case server == self:
					failed = err
				default:
					list = append(list, d)
					servers = slices.DeleteFunc(servers, func(r *route.Remote) bool { return r == server })
				}
			}
		}
	}
	slices.SortFunc(masters, func(a, b resp.Master) int { return cmp.Compare(a.Name, b.Name) })
	return masters, failed
}

// portsAt has a server listen for some databases. After an error, ports may be missing or 0.
func (t *topology) portsAt(ctx context.Context, server *route.Remote, local bool, user string, list []database) ([]int, error) {
	names := make([]string, len(list))
	for i, d := range list {
		names[i] = d.name
	}
	if local {
		return t.ports.open(ctx, user, names)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ports, err := (&resp.Elsewhere{Connect: server.Dialer(ALPN)}).Ports(ctx, user, names)
	if err != nil {
		select {
		case t.unanswered <- struct{}{}:
		default:
		}
	}
	return ports, err
}
