package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

const (
	// maxPorts is the size of the largest PortRange.
	maxPorts = 10000
	// maxUserPorts is how many ports a user who is no administrator can have reserved.
	maxUserPorts = 100
)

// PortRange holds the ports that a server may give to databases. The zero PortRange is empty.
type PortRange struct{ first, count int }

// Set parses "FIRST-LAST" or "none".
func (r *PortRange) Set(text string) error {
	if text == "none" {
		*r = PortRange{}
		return nil
	}
	from, to, _ := strings.Cut(text, "-")
	first, err1 := strconv.ParseUint(from, 10, 16)
	last, err2 := strconv.ParseUint(to, 10, 16)
	if err1 != nil || err2 != nil || first == 0 || last < first || last-first >= maxPorts {
		return fmt.Errorf("want FIRST-LAST with at most %d ports, or none: %w", maxPorts, atoll.ErrInvalid)
	}
	*r = PortRange{int(first), int(last-first) + 1}
	return nil
}

// String returns the range as Set takes it.
func (r PortRange) String() string {
	if r.count == 0 {
		return "none"
	}
	return fmt.Sprintf("%d-%d", r.first, r.first+r.count-1)
}

func (r PortRange) contains(port int) bool { return port >= r.first && port < r.first+r.count }

// portSet holds this server's listeners for database names. It names a port only while the catalog has it
// reserved for that name. A name gets a further port if its others are in use on this machine.
type portSet struct {
	front     *Frontend
	host      string
	databases func(context.Context) ([]catalog.Medium, error) // databases lists those of all users.
	serving   sync.Map                                        // serving maps a name to its servedPort.
	opening   *semaphore.Weighted                             // opening lets one caller at a time change listeners.
}

type servedPort struct {
	port     int
	listener net.Listener
}

// open serves the names, and returns their ports. Those that fail get 0, and the error is one of theirs.
// The caller has found the names in the catalog, so their reservations cannot be released any more.
func (p *portSet) open(ctx context.Context, user string, names []string) (ports []int, err error) {
	ports = p.lookUp(names)
	if !slices.Contains(ports, 0) && p.stillReserved(ctx, names, ports) {
		return ports, nil
	}
	ports = make([]int, len(names))
	who, err := p.front.env.Auth.Identify(ctx, auth.LoggedIn(user))
	if err != nil {
		return ports, err
	}
	err = p.withReservations(ctx, func(all reservations) error {
		defer func() { ports = p.lookUp(names) }()
		return p.add(ctx, who, names, all)
	})
	return ports, err
}

func (p *portSet) lookUp(names []string) []int {
	ports := make([]int, len(names))
	for i, name := range names {
		if served, ok := p.serving.Load(name); ok {
			ports[i] = served.(servedPort).port
		}
	}
	return ports
}

// stillReserved reports whether the catalog confirms that no other server has given the ports to other names.
func (p *portSet) stillReserved(ctx context.Context, names []string, ports []int) bool {
	if len(names) == 1 {
		r, err := p.front.env.Catalog.RedisPort(ctx, ports[0])
		return err == nil && r.Name == names[0]
	}
	all, _ := p.read(ctx)
	for i, port := range ports {
		if all[port].Name != names[i] {
			return false
		}
	}
	return true
}

// reservations are the catalog's, by port.
type reservations map[int]catalog.RedisPort

func (p *portSet) read(ctx context.Context) (reservations, error) {
	list, err := p.front.env.Catalog.RedisPorts(ctx)
	all := make(reservations, len(list))
	for _, r := range list {
		all[r.Port] = r
	}
	return all, err
}

// admit checks that a user may have a further port reserved for a name.
func (all reservations) admit(who auth.Principal, name string) error {
	count := 0
	for _, r := range all {
		if r.Name == name {
			return nil
		}
		if r.User == who.Name {
			count++
		}
	}
	if count >= maxUserPorts && !who.Admin {
		return fmt.Errorf("user %q has reserved %d ports; an administrator must ask for %q first: %w", who.Name, count, name, atoll.ErrTooLarge)
	}
	return nil
}

// mayRelease reports whether a user may free a port. Each user may have a database with a numbered name, so those stay.
func mayRelease(who auth.Principal, r catalog.RedisPort) bool {
	return (who.Admin || r.User == who.Name) && !resp.Numbered(r.Name)
}

// unused returns the reservations that a user may release, of names that no database has, the oldest first.
func (all reservations) unused(who auth.Principal, databases []catalog.Medium) (list []catalog.RedisPort) {
	exists := make(map[string]bool, len(databases))
	for _, m := range databases {
		exists[m.Name] = true
	}
	for _, r := range all {
		if !exists[r.Name] && mayRelease(who, r) {
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b catalog.RedisPort) int { return cmp.Compare(a.Revision, b.Revision) })
	return list
}

// withReservations calls fn with the catalog's reservations, while nobody else changes listeners. It first
// closes those whose ports were released.
func (p *portSet) withReservations(ctx context.Context, fn func(reservations) error) error {
	if err := p.opening.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait to open a port: %w: %w", err, atoll.ErrTimeout)
	}
	defer p.opening.Release(1)
	all, err := p.read(ctx)
	if err != nil {
		return err
	}
	for name, served := range p.serving.Range {
		if port := served.(servedPort).port; all[port].Name != name {
			p.close(name.(string), port)
		}
	}
	return fn(all)
}

// reopenAll serves the names that have ports, because node-redis can wait forever for an address that it once got.
func (p *portSet) reopenAll(ctx context.Context) error {
	return p.withReservations(ctx, func(all reservations) error {
		for _, r := range all {
			p.reopen(r)
		}
		return nil
	})
}

// reopen tries a reserved port unless its name has a listener, and reports whether it has one now.
func (p *portSet) reopen(r catalog.RedisPort) bool {
	if _, ok := p.serving.Load(r.Name); ok || !p.front.cfg.Ports.contains(r.Port) {
		return ok
	}
	l, err := p.listen(r.Port)
	if err == nil {
		p.serve(l, r)
	}
	return err == nil
}

func (p *portSet) add(ctx context.Context, who auth.Principal, names []string, all reservations) (failed error) {
	for _, name := range names {
		if err := p.addName(ctx, who, name, all); errors.Is(err, atoll.ErrTooLarge) {
			failed = err
		} else if err != nil {
			return err
		}
	}
	if failed == nil {
		return nil
	}
	existing, err := p.databases(ctx)
	if unused := all.unused(who, existing); err == nil && len(unused) > 0 {
		return fmt.Errorf("%w; or stop the clients of a removed database, and free its port: SENTINEL REMOVE %s", failed, unused[0].Name)
	}
	return failed
}

// addName takes a free port. It never takes that of a removed database, whose clients may reconnect without asking a Sentinel.
func (p *portSet) addName(ctx context.Context, who auth.Principal, name string, all reservations) error {
	for _, r := range all {
		if r.Name == name && p.reopen(r) {
			return nil
		}
	}
	if err := all.admit(who, name); err != nil {
		return err
	}
	allowed, cause := p.front.cfg.Ports, errors.New("all are reserved")
	// The hash makes it unlikely that a port gets another name after a restore of the catalog has lost its reservation.
	start := int(crc32.ChecksumIEEE(fmt.Append(nil, p.front.env.Catalog.State().Cluster.ID, name)) % uint32(allowed.count))
	for i := range allowed.count {
		port := allowed.first + (start+i)%allowed.count
		if all[port].Name != "" {
			continue
		}
		l, err := p.listen(port)
		if err != nil {
			cause = err
			continue
		}
		all[port], err = p.front.env.Catalog.ReserveRedisPort(ctx, catalog.RedisPort{Port: port, Name: name, User: who.Name})
		if err == nil && all[port].Name == name {
			p.serve(l, all[port])
			return nil
		}
		if err := errors.Join(err, l.Close()); err != nil {
			return err
		}
	}
	return fmt.Errorf("no port of %v is free for database %q (%v); widen --redis-ports: %w", allowed, name, cause, atoll.ErrTooLarge)
}

// release frees the ports of a name that no database has. It returns ErrNotExist if the user may free none.
func (p *portSet) release(ctx context.Context, user, name string) error {
	who, err := p.front.env.Auth.Identify(ctx, auth.LoggedIn(user))
	if err != nil {
		return err
	}
	return p.withReservations(ctx, func(all reservations) error {
		outcome := atoll.ErrNotExist
		for _, r := range all {
			if r.Name != name || !mayRelease(who, r) {
				continue
			}
			if outcome = p.front.env.Catalog.ReleaseRedisPort(ctx, r); outcome != nil {
				break
			}
			p.close(name, r.Port)
		}
		return outcome
	})
}

// listen uses the host of the gateway's own address, and so has the same policy.
func (p *portSet) listen(port int) (net.Listener, error) {
	return p.front.env.Listen.Public(net.JoinHostPort(p.host, strconv.Itoa(port)), listen.TLS)
}

func (p *portSet) serve(l net.Listener, r catalog.RedisPort) {
	p.serving.Store(r.Name, servedPort{r.Port, l})
	p.front.env.Group.Go(func() { _ = p.front.gateway.ServeMaster(l, r.Name) }) // It fails only if the gateway is closed.
}

// close stops listening for a name, if this server does so on that port. Its connections stay bound to the name.
func (p *portSet) close(name string, port int) {
	if served, ok := p.serving.Load(name); ok && served.(servedPort).port == port {
		p.serving.Delete(name)
		_ = served.(servedPort).listener.Close() // The next attempt to listen there reports a failure.
	}
}
