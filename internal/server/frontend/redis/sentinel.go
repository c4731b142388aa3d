package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// catalogRetry is the pause after background work has failed at the catalog.
const catalogRetry = time.Second

// topology answers the gateway's questions as a Sentinel.
type topology struct {
	front   *Frontend
	self    catalog.Sentinel
	ports   portSet
	listing singleflight.Group // listing lets concurrent clients share one read of all media.
	// rechecks tells Watch that a lookup's answer may change without an event, as when a server was only slow.
	rechecks chan struct{}
	resigned atomic.Bool // resigned says that this server stops, and is no master any more.
	// campaignFailed is when the elections of a lookup last had no winner.
	campaignFailed atomic.Pointer[time.Time]
}

var _ resp.Topology = (*topology)(nil)

// database is a name that a user may use.
type database struct {
	name string
	id   atoll.MediumID // id is 0 for a numbered database that nobody has written to.
}

func (s *Frontend) newTopology(l *listen.Listener) *topology {
	_, port, _ := net.SplitHostPort(l.Addr().String())
	t := &topology{
		front: s,
		self:  catalog.Sentinel{Addr: net.JoinHostPort(s.cfg.Host, port), TLS: l.Policy.TLS, Login: l.Policy.Login || s.cfg.Login},
		ports: portSet{front: s, host: hostOf(s.cfg.Addr), opening: semaphore.NewWeighted(1)},

		rechecks: make(chan struct{}, 1),
	}
	t.ports.databases = t.allDatabases
	return t
}

// start opens the reserved ports, notifies the other servers of this Sentinel and watches its links, in the background until
// stop is called.
func (t *topology) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { t.resignWhenCutOff(ctx) })
	wg.Go(func() {
		for {
			err := t.ports.reopenAll(ctx)
			if err == nil {
				err = t.front.env.Session().SetSentinel(ctx, t.self)
			}
			if err == nil || retry.Sleep(ctx, catalogRetry) != nil {
				return
			}
			t.front.env.Log.Warn("Sentinel not registered; retrying", "err", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
		t.yield()
	}
}

// Master implements resp.Topology.
func (t *topology) Master(ctx context.Context, user, name string) (resp.Master, error) {
	d, err := t.find(ctx, user, name)
	if name == aliasOfDB0 && errors.Is(err, atoll.ErrNotExist) {
		return t.aliasMaster(ctx, user)
	}
	if err != nil {
		return resp.Master{}, err
	}
	masters, err := t.locate(ctx, user, []database{d})
	if len(masters) == 0 {
		return resp.Master{}, err
	}
	return masters[0], nil
}

// Remove implements resp.Topology.
func (t *topology) Remove(ctx context.Context, user, name string) error {
	return t.ports.release(ctx, user, name)
}

// find returns ErrNotExist for all that is not a database which the user may use.
func (t *topology) find(ctx context.Context, user, name string) (database, error) {
	missing := fmt.Errorf("database %.128q: %w", name, atoll.ErrNotExist)
	if !resp.IsMasterName(name) {
		return database{}, missing
	}
	rec, err := t.front.find(ctx, user, name)
	if errors.Is(err, atoll.ErrNotExist) && resp.Numbered(name) {
		return database{name: name}, nil
	}
	for _, refusal := range []error{atoll.ErrDenied, atoll.ErrInvalid, atoll.ErrConflict} {
		if errors.Is(err, refusal) {
			return database{}, missing
		}
	}
	return database{name, rec.ID}, err
}

// Masters implements resp.Topology.
func (t *topology) Masters(ctx context.Context, user string) ([]resp.Master, error) {
	records, err := t.usableDatabases(ctx, user)
	if err != nil {
		return nil, err
	}
	list := []database{{name: "db0"}}
	for _, rec := range records {
		name := rec.Name
		if short := strings.TrimPrefix(name, catalog.HomeOf(user)+"/"); request(user, short).Name == name {
			name = short
		}
		switch {
		case !resp.IsMasterName(name) || request(user, name).Name != rec.Name:
		case name == "db0":
			list[0].id = rec.ID
		default:
			list = append(list, database{name, rec.ID})
		}
	}
	return t.locateSome(ctx, user, list)
}

// usableDatabases returns those of allDatabases that a user may read.
func (t *topology) usableDatabases(ctx context.Context, user string) ([]catalog.Medium, error) {
	who, err := t.front.env.Auth.Identify(ctx, auth.LoggedIn(user))
	if err != nil {
		return nil, err
	}
	records, err := t.allDatabases(ctx)
	return slices.DeleteFunc(slices.Clone(records), func(m catalog.Medium) bool { return !who.Can(auth.Read, auth.MediumObject(m)) }), err
}

// allDatabases returns the names, ids, owners and states of all databases. The result must not be changed.
func (t *topology) allDatabases(ctx context.Context) ([]catalog.Medium, error) {
	list, err, _ := t.listing.Do("", func() (any, error) {
		var list []catalog.Medium
		err := t.front.env.Catalog.EachMedium(ctx, catalog.KindDB, func(m catalog.Medium) {
			list = append(list, catalog.Medium{ID: m.ID, Name: m.Name, Owner: m.Owner, State: m.State})
		})
		return list, err
	})
	return list.([]catalog.Medium), err
}

// Monitored implements resp.Topology.
func (t *topology) Monitored(ctx context.Context, user string) ([]resp.Master, error) {
	ports, err := t.front.env.Catalog.RedisPorts(ctx)
	if err != nil || len(ports) == 0 {
		return nil, err
	}
	t.listing.Forget("") // A read that is under way may have missed the change to announce.
	records, err := t.usableDatabases(ctx, user)
	if err != nil {
		return nil, err
	}
	ids := map[string]atoll.MediumID{}
	for _, rec := range records {
		ids[rec.Name] = rec.ID
	}
	names := map[string]bool{}
	for _, p := range ports {
		names[p.Name] = true
	}
	var list []database
	for name := range names {
		if id, ok := ids[request(user, name).Name]; ok || resp.Numbered(name) {
			list = append(list, database{name, id})
		}
	}
	return t.locateSome(ctx, user, list)
}

// locateSome is locate for lists, where a database without a port must not hide the others. It adds db0's alias.
func (t *topology) locateSome(ctx context.Context, user string, list []database) ([]resp.Master, error) {
	masters, err := t.locate(ctx, user, list)
	if errors.Is(err, atoll.ErrTooLarge) {
		err = nil
	}
	if err != nil {
		return masters, err
	}
	return t.withAlias(ctx, masters)
}

// Ports implements resp.Topology.
func (t *topology) Ports(ctx context.Context, user string, names []string) []resp.Port {
	ports, err := t.serve(ctx, user, names)
	if err != nil {
		t.front.env.Log.Debug("port of a database not opened", "user", user, "err", err)
	}
	return ports
}

// Sentinels implements resp.Topology.
func (t *topology) Sentinels() (addrs []string) {
	for _, other := range t.others() {
		addrs = append(addrs, other.Process.Sentinel.Addr)
	}
	slices.Sort(addrs)
	return addrs
}

// Watch implements resp.Topology.
func (t *topology) Watch(ctx context.Context, changed func()) {
	env := t.front.env
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for {
			err := env.Catalog.WatchDatabases(ctx, changed)
			if retry.Sleep(ctx, catalogRetry) != nil {
				return
			}
			env.Log.Debug("watch of databases restarted", "err", err)
		}
	})
	for known, last := []string(nil), new(catalog.State); ctx.Err() == nil; {
		next := env.Catalog.Changed()
		if now, st := t.Sentinels(), env.Catalog.State(); !slices.Equal(now, known) || len(st.Processes) != len(last.Processes) || !maps.Equal(st.Leaders, last.Leaders) {
			known, last = now, st
			changed()
		}
		select {
		case <-next:
		case <-t.rechecks:
			changed()
		case <-ctx.Done():
		}
	}
}
