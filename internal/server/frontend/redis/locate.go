package redis

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/primary/route"
)

// askTimeout is how long another server may take to name its ports before clients are sent elsewhere.
const askTimeout = time.Second

// ClientHost returns the host by which clients reach a Redis gateway on addr, given the address
// that the server's API listens on and the host that it advertises, if any.
func ClientHost(addr, api, advertised string) string {
	host := hostOf(addr)
	wildcard := host == "" || net.ParseIP(host).IsUnspecified()
	if wildcard || host == hostOf(api) && !atoll.Loopback(addr) {
		return cmp.Or(advertised, hostOf(api))
	}
	return host
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// alike reports whether a server is a Sentinel with the same rules for clients as ours.
func alike(ours, theirs catalog.Sentinel) bool {
	return theirs.Addr != "" && theirs.TLS == ours.TLS && theirs.Login == ours.Login
}

// suits reports whether the clients of self can use another server with the same settings.
func suits(self, other *catalog.Process) bool {
	sameMachine := hostOf(self.Wire) == hostOf(other.Wire) || atoll.Loopback(self.Wire) && atoll.Loopback(other.Wire)
	reachable := sameMachine || !atoll.Loopback(other.Sentinel.Addr)
	return alike(self.Sentinel, other.Sentinel) && reachable && !other.Challenged && !other.Duty.Leaving && self.Linked(other)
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

// candidates returns the servers that a lookup may name. One that stops is among them, as it is a master until it resigns.
func (t *topology) candidates() []*route.Remote {
	self := t.process()
	all, _ := t.front.env.Router.Servers()
	all = slices.DeleteFunc(all, func(r *route.Remote) bool {
		other := r.Process
		other.Duty.Leaving = false
		return !suits(&self, &other)
	})
	return append(all, &route.Remote{Process: self})
}

// search is the state of the lookup of one database.
type search struct {
	database
	head       catalog.Head
	elected    string // elected is the process ID of the master's server, or the zero ID.
	redirected bool   // redirected says that a server has corrected elected.
}

// lastResorts returns a test for the servers that should not become masters: those that stop, are in maintenance or are cut off.
func lastResorts(st *catalog.State) func(*catalog.Process) bool {
	links := st.Links()
	return func(p *catalog.Process) bool {
		return p.Duty.Leaving || st.Maintenance.Has(p.Host) || links.CutOff(p.ID)
	}
}

// choose returns the elected server, or else the primary. Otherwise a hash decides, so that all Sentinels
// send the clients to one server, which then opens the database or forwards to it.
func (s *search) choose(servers []*route.Remote, user string, lastResort func(*catalog.Process) bool) *route.Remote {
	name := request(user, s.name).Name
	rank := func(p *catalog.Process) int {
		switch {
		case p.ID.String() == s.elected:
			return 3
		case lastResort(p):
			return 0
		case p.ID == s.head.Process:
			return 2
		}
		return 1
	}
	weight := func(r *route.Remote) uint64 { return xxhash.Sum64String(r.Process.Wire + " " + name) }
	return slices.MaxFunc(servers, func(a, b *route.Remote) int {
		return cmp.Or(cmp.Compare(rank(&a.Process), rank(&b.Process)), cmp.Compare(weight(a), weight(b)))
	})
}

// masterAt describes the database as served by a server.
func (s *search) masterAt(server *catalog.Process, port int) resp.Master {
	m := resp.Master{
		Name: s.name, Database: s.name, Addr: net.JoinHostPort(hostOf(server.Sentinel.Addr), strconv.Itoa(port)),
		Epoch: s.head.Epoch, Server: server.ID.String(),
	}
	if s.elected != m.Server && s.elected != (atoll.UUID{}).String() {
		m.Absent = s.elected
	}
	return m
}

// locate returns an address for each database, ordered by name, and an error if some have none. It opens no database.
//
// It names only servers that have just answered. A dead master keeps its lease for seconds, and node-redis
// never gives up on an address.
func (t *topology) locate(ctx context.Context, user string, list []database) (masters []resp.Master, failed error) {
	pending, err := t.beginSearches(ctx, user, list)
	if err != nil {
		return nil, err
	}
	servers := t.candidates()
	self := servers[len(servers)-1]
	lastResort, cutOff := lastResorts(t.front.env.Catalog.State()), t.cutOff()
	for len(pending) > 0 {
		if len(servers) == 0 {
			return nil, fmt.Errorf("this server is stopping, and no other answers: %w", atoll.ErrUnavailable)
		}
		batches := map[*route.Remote][]*search{}
		for _, s := range pending {
			server := s.choose(servers, user, lastResort)
			if id := self.Process.ID; cutOff && server == self && s.elected != id.String() && s.head.Process != id {
				return nil, fmt.Errorf("this server is cut off from the others: %w", atoll.ErrUnavailable)
			}
			batches[server] = append(batches[server], s)
		}
		pending = nil
		for server, batch := range batches {
			ports, err := t.portsAt(ctx, server, server == self, user, batch)
			for i, s := range batch {
				switch served := i < len(ports) && ports[i].Number != 0; {
				case served && t.learn(s, &server.Process, ports[i].Elected):
					pending = append(pending, s)
				case served:
					masters = append(masters, s.masterAt(&server.Process, ports[i].Number))
				case server == self && !t.resigned.Load():
					failed = err
				default:
					pending = append(pending, s)
					servers = slices.DeleteFunc(servers, func(r *route.Remote) bool { return r == server })
				}
			}
		}
	}
	slices.SortFunc(masters, func(a, b resp.Master) int { return cmp.Compare(a.Name, b.Name) })
	return masters, failed
}

// beginSearches reads what the catalog knows of some databases.
func (t *topology) beginSearches(ctx context.Context, user string, list []database) ([]*search, error) {
	ids := make([]atoll.MediumID, len(list))
	for i, d := range list {
		ids[i] = d.id
	}
	heads, err := t.front.env.Catalog.HeadsOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	searches, leaders := make([]*search, len(list)), t.front.env.Catalog.State().Leaders
	for i, d := range list {
		searches[i] = &search{database: d, head: heads[d.id], elected: leaders[t.election(user, d.name)].String()}
	}
	return searches, nil
}

// learn notes whom a server takes for elected, and reports whether to choose again. That is so once, if
// another Sentinel has had another server elected meanwhile.
func (t *topology) learn(s *search, asked *catalog.Process, elected string) (again bool) {
	if elected == "" || elected == s.elected {
		return false
	}
	t.recheck() // One of the two servers sees the catalog late.
	again = elected != asked.ID.String() && !s.redirected
	s.elected, s.redirected = elected, true
	return again
}

// recheck has the masters of subscribers located again.
func (t *topology) recheck() {
	select {
	case t.rechecks <- struct{}{}:
	default:
	}
}

// portsAt has a server listen for some databases. After an error, ports may be missing or 0.
func (t *topology) portsAt(ctx context.Context, server *route.Remote, local bool, user string, list []*search) ([]resp.Port, error) {
	names := make([]string, len(list))
	for i, s := range list {
		names[i] = s.name
	}
	if local {
		return t.serve(ctx, user, names)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ports, err := (&resp.Elsewhere{Connect: server.Dialer(ALPN)}).Ports(ctx, user, names)
	if err != nil {
		t.recheck()
	}
	return ports, err
}
