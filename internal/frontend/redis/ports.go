package redis

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/auth"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/listen"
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

// portSet holds this server's listeners for database names. It serves a port only under the name that the
// catalog has reserved it for. A name gets a further port if its others are in use on this machine.
type portSet struct {
	front   *Frontend
	host    string
	serving sync.Map            // serving maps a name to its port.
	opening *semaphore.Weighted // opening lets one caller at a time add listeners.
}

// open serves the names, and returns their ports. Those that fail get 0, and the error is one of theirs.
func (p *portSet) open(ctx context.Context, user string, names []string) (ports []int, err error) {
	ports, complete := p.lookUp(names)
	if !complete {
		err = p.add(ctx, user, names)
		ports, _ = p.lookUp(names)
	}
	return ports, err
}

func (p *portSet) lookUp(names []string) (ports []int, complete bool) {
	ports, complete = make([]int, len(names)), true
	for i, name := range names {
		port, ok := p.serving.Load(name)
		ports[i], _ = port.(int)
		complete = complete && ok
	}
	return ports, complete
}

// reservations are the catalog's, by port.
type reservations map[int]catalog.RedisPort

// admit checks that a user may have a port reserved for a name.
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

// withReservations calls fn with the catalog's reservations, while nobody else adds listeners.
func (p *portSet) withReservations(ctx context.Context, fn func(reservations) error) error {
	if err := p.opening.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait to open a port: %w: %w", err, atoll.ErrTimeout)
	}
	defer p.opening.Release(1)
	list, err := p.front.env.Catalog.RedisPorts(ctx)
	if err != nil {
		return err
	}
	all := make(reservations, len(list))
	for _, r := range list {
		all[r.Port] = r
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

func (p *portSet) add(ctx context.Context, user string, names []string) error {
	who, err := p.front.env.Auth.Identify(ctx, auth.LoggedIn(user))
	if err != nil {
		return err
	}
	return p.withReservations(ctx, func(all reservations) (failed error) {
		for _, name := range names {
			if err := p.addName(ctx, who, name, all); errors.Is(err, atoll.ErrTooLarge) {
				failed = err
			} else if err != nil {
				return err
			}
		}
		return failed
	})
}

func (p *portSet) addName(ctx context.Context, who auth.Principal, name string, all reservations) error {
	for _, r := range all {
		if r.Name == name && p.reopen(r) {
			return nil
		}
	}
	if err := all.admit(who, name); err != nil {
		return err
	}
	// The hash makes it unlikely that a port gets another name after a restore of the catalog has lost its reservation.
	cat, allowed := p.front.env.Catalog, p.front.cfg.Ports
	start := int(crc32.ChecksumIEEE(fmt.Append(nil, cat.State().Cluster.ID, name)) % uint32(allowed.count))
	cause := errors.New("all are reserved")
	for i := range allowed.count {
		port := allowed.first + (start+i)%allowed.count
		if _, taken := all[port]; taken {
			continue
		}
		l, err := p.listen(port)
		if err != nil {
			cause = err
			continue
		}
		all[port], err = cat.ReserveRedisPort(ctx, catalog.RedisPort{Port: port, Name: name, User: who.Name})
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

// listen uses the host of the gateway's own address, and so has the same policy.
func (p *portSet) listen(port int) (net.Listener, error) {
	return p.front.env.Listen.Public(net.JoinHostPort(p.host, strconv.Itoa(port)), listen.TLS)
}

func (p *portSet) serve(l net.Listener, r catalog.RedisPort) {
	p.serving.Store(r.Name, r.Port)
	p.front.env.Group.Go(func() { _ = p.front.gateway.ServeMaster(l, r.Name) }) // It fails only if the gateway is closed.
}
