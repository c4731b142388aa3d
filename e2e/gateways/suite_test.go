package gateways_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// drivers lists the gateways.
func drivers() map[string]driver {
	return map[string]driver{
		"nbd":      nbdDriver{},
		"redis":    redisDriver{},
		"mimei-db": mimeiDriver{"db"},
		"mimei-fs": mimeiDriver{"fs"},
		"files":    filesDriver{},
		"s3":       s3Driver{},
		"mount":    mountDriver{},
		"curve":    curveDriver{},
		"api":      apiDriver{},
	}
}

// driver is what the suite knows of a gateway.
type driver interface {
	traits() traits
	// dial connects to the gateway as the target's user, to use the target's medium.
	dial(ctx context.Context, at target) (client, error)
	// operations lists all that the target's user can try on the target's medium. It takes them
	// from the gateway's own table, and fails the test for one that it does not know.
	operations(t *testing.T, at target) []operation
	// beyondGrant returns a test for the names of the operations that a read or write grant must not allow.
	beyondGrant(t *testing.T, at target, write bool) func(name string) bool
	// oversize sends a request above the gateway's limit. It returns nil if that is refused.
	oversize(ctx context.Context, at target) error
	// hold returns a connection that the gateway serves and keeps open. Without a user it goes
	// as far as it can without logging in.
	hold(ctx context.Context, at target) (net.Conn, error)
}

type traits struct {
	kind string // kind is the kind of media served: volume, fs or db.
	// bucket says that the medium must be a bucket, whose name has no directory.
	bucket bool
	// follows says that a client sees no error when the primary moves.
	follows bool
	// address returns where the gateway listens.
	address func(*server) string
	// skip, if not empty, says why dial cannot work on this machine.
	skip string
}

func apiAddress(s *server) string { return s.api }

// target is a medium as some user reaches it at some server. The medium has a version 1.
type target struct {
	*server
	user   user
	owner  user // This user owns the medium.
	medium string
	own    string // own is a medium of the same kind that belongs to the other user.
	dir    string // dir holds scratch files.
}

// client keeps one value in a medium.
type client interface {
	// put returns when the value is durable.
	put(ctx context.Context, value string) error
	get(ctx context.Context) (string, error)
	close()
}

// operation is one request of a gateway's protocol.
type operation struct {
	name string
	// public marks an operation that addresses no medium. It may succeed, but its reply must
	// not reveal the medium's name or contents.
	public bool
	// try returns the reply, and an error of kind ErrDenied if the gateway refused the user.
	try func(ctx context.Context) (reply string, err error)
}

// denied marks a gateway's reply as a refusal.
func denied(reply any) error { return fmt.Errorf("%v: %w", reply, atoll.ErrDenied) }

// valuePrefix begins every value that the suite stores.
const valuePrefix = "private-value-"

// gateway is a driver with its medium and the owner's client at the entry server.
type gateway struct {
	driver
	c           *cluster
	medium, own string
	client      client   // client is nil while disconnected.
	grantees    []client // These clients of the other user have connected by a grant.
	writes      int
	value       string // value is the last acknowledged value.
}

func TestConformance(t *testing.T) {
	tiertest.Standard(t)
	c := startCluster(t)
	all := map[string]*gateway{}
	for name, d := range drivers() {
		all[name] = &gateway{driver: d, c: c, medium: c.owner.name + "/hidden-" + name, own: c.other.name + "/" + name}
		if d.traits().bucket {
			all[name].medium, all[name].own = "hidden-"+name, "own-"+name
			if c.a.s3 == "" {
				delete(all, name)
				continue
			}
		}
		t.Cleanup(all[name].disconnect)
		t.Cleanup(all[name].disconnectGrantees)
	}
	// step runs fn for all gateways concurrently. Each step builds on the one before.
	step := func(name string, fn func(*gateway, *testing.T)) {
		passed := t.Run(name, func(t *testing.T) {
			var wg sync.WaitGroup
			for name, g := range all {
				wg.Go(func() { t.Run(name, func(t *testing.T) { fn(g, t) }) })
			}
			wg.Wait()
		})
		if !passed {
			t.FailNow()
		}
	}
	step("remote medium", (*gateway).remoteMedium)
	step("other users", (*gateway).otherUsers)
	checkGrants(step)
	step("request size", (*gateway).requestSize)
	step("connections", (*gateway).connections)
	cacheEmptied := redisCache(t, all["redis"].target(c.entry, c.owner))
	step("primary moves", func(g *gateway, t *testing.T) { g.moveTo(t, c.b) })
	cacheEmptied()

	c.b.signal(syscall.SIGSTOP)
	step("primary freezes", (*gateway).recover)
	cacheEmptied()
	c.b.signal(syscall.SIGCONT)

	step("primary moves back", func(g *gateway, t *testing.T) { g.moveTo(t, c.a) })
	cacheEmptied()
	c.a.kill()
	step("primary dies", (*gateway).recover)
	cacheEmptied()

	step("primary moves again", func(g *gateway, t *testing.T) { g.moveTo(t, c.b) })
	for _, g := range all {
		g.connectIdle(t, c.b)
	}
	c.b.stop(t)
	step("primary stops", (*gateway).recover)

	for _, g := range all {
		g.connectIdle(t, c.entry)
	}
	c.entry.stop(t)
	step("server stops", (*gateway).disconnected)
}

func (g *gateway) target(s *server, u user) target {
	return target{server: s, user: u, owner: g.c.owner, medium: g.medium, own: g.own, dir: g.c.dir}
}

func (g *gateway) needClient(t *testing.T) {
	if why := g.traits().skip; why != "" {
		t.Skip(why)
	}
}

func (g *gateway) disconnect() {
	if g.client != nil {
		g.client.close()
		g.client = nil
	}
}

// exchange checks that the last acknowledged value is there, and stores the next. It connects
// if need be, and disconnects after an error. A lost value fails the test.
func (g *gateway) exchange(ctx context.Context, t *testing.T) (err error) {
	if g.client == nil {
		c, err := g.dial(ctx, g.target(g.c.entry, g.c.owner))
		if err != nil {
			return fmt.Errorf("connect: %w", err)
		}
		g.client = c
	}
	defer func() {
		if err != nil {
			g.disconnect()
		}
	}()
	if g.value != "" {
		got, err := g.client.get(ctx)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if got < g.value || got > valueOf(g.writes) { // A write that failed may have happened.
			t.Errorf("read %q after %q was acknowledged", got, g.value)
		}
	}
	g.writes++
	if err := g.client.put(ctx, valueOf(g.writes)); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	g.value = valueOf(g.writes)
	return nil
}

func valueOf(n int) string { return fmt.Sprintf("%s%06d", valuePrefix, n) }

// works is an exchange that has to succeed at the first attempt.
func (g *gateway) works(t *testing.T) {
	t.Helper()
	if err := bounded(t, "read and write", func(ctx context.Context) error { return g.exchange(ctx, t) }); err != nil {
		t.Fatal(err)
	}
}

// recover allows errors for a while, but no call that hangs and no lost write.
func (g *gateway) recover(t *testing.T) {
	g.needClient(t)
	eventually(t, "read and write", func(ctx context.Context) error { return g.exchange(ctx, t) })
}

func (g *gateway) wantPrimary(t *testing.T, s *server) {
	t.Helper()
	if got := g.c.primary(t, g.medium); got != s.name {
		t.Fatalf("the primary is %q, want %s", got, s.name)
	}
}

func (g *gateway) remoteMedium(t *testing.T) {
	c := g.c
	c.create(t, c.owner, g.traits().kind, g.medium)
	c.create(t, c.other, g.traits().kind, g.own)
	if g.traits().bucket {
		c.enableS3(t, g.medium, g.own)
	}
	c.move(t, g.medium, c.a)
	if g.traits().skip == "" {
		g.works(t)
		g.works(t)
	}
	must(t, c.store.root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{g.medium}, Memo: g.value})
	g.wantPrimary(t, c.a)
	g.needClient(t)
}

// otherUsers tries every operation without permission, at the primary and at another server.
func (g *gateway) otherUsers(t *testing.T) {
	c := g.c
	for _, s := range []*server{c.entry, c.a} {
		for _, u := range []user{c.other, {}} {
			all := g.operations(t, g.target(s, u))
			if len(all) == 0 {
				t.Fatal("the driver lists no operations")
			}
			for _, op := range all {
				what := fmt.Sprintf("%s by user %q at server %s", op.name, u.name, s.name)
				var reply string
				err := bounded(t, what, func(ctx context.Context) (err error) {
					reply, err = op.try(ctx)
					return err
				})
				switch {
				case !op.public && !errors.Is(err, atoll.ErrDenied):
					t.Errorf("%s was not refused: reply %.200q, error %v", what, reply, err)
				case strings.Contains(reply, valuePrefix), op.public && strings.Contains(reply, g.medium):
					t.Errorf("%s reveals the medium: %.500q", what, reply)
				}
			}
			t.Logf("%d operations by user %q at server %s", len(all), u.name, s.name)
		}
	}
	if g.traits().skip == "" {
		g.works(t)
	}
}

func (g *gateway) requestSize(t *testing.T) {
	for _, s := range []*server{g.c.entry, g.c.a} {
		err := bounded(t, "oversized request", func(ctx context.Context) error { return g.oversize(ctx, g.target(s, g.c.owner)) })
		if err != nil {
			t.Errorf("oversized request at server %s: %v", s.name, err)
		}
	}
	if g.traits().skip == "" {
		g.works(t)
	}
}

// connections opens more connections than server b allows.
func (g *gateway) connections(t *testing.T) {
	if os.Getenv(primaryProgram) != "" {
		tiertest.NotApplicable(t, "another program may lack --max-connections")
	}
	const excess = 4
	b := g.c.b
	g.c.flooding.Lock() // Some gateways share a port.
	defer g.c.flooding.Unlock()
	var ended atomic.Int32 // ended counts the connections that the server refused or closed.
	var held []net.Conn
	var readers sync.WaitGroup
	release := func() {
		for _, conn := range held {
			_ = conn.Close()
		}
		readers.Wait()
		held = nil
		ended.Store(0)
	}
	defer release()
	flood := func(u user) {
		for range maxConnections + excess {
			var conn net.Conn
			err := bounded(t, "connect", func(ctx context.Context) (err error) {
				conn, err = g.hold(ctx, g.target(b, u))
				return err
			})
			if err != nil {
				ended.Add(1)
				continue
			}
			held = append(held, conn)
			readers.Go(func() {
				_, _ = io.Copy(io.Discard, conn)
				ended.Add(1)
			})
		}
		eventually(t, "the server ends the excess connections", func(context.Context) error {
			if n := ended.Load(); n < excess || len(held) < maxConnections/2 {
				return fmt.Errorf("%d were accepted and %d have ended; the limit is %d", len(held), n, maxConnections)
			}
			return nil
		})
	}
	connect := func(ctx context.Context) error {
		conn, err := g.hold(ctx, g.target(b, g.c.owner))
		if err == nil {
			err = conn.Close()
		}
		return err
	}
	flood(user{})
	if err := bounded(t, "connect", connect); err != nil {
		t.Errorf("anonymous clients keep the owner out: %v", err)
	}
	release()
	flood(g.c.owner)
	release()
	eventually(t, "connect after the others have left", connect)
}

// moveTo moves the medium while its client is connected.
func (g *gateway) moveTo(t *testing.T, s *server) {
	g.needClient(t)
	g.c.move(t, g.medium, s)
	if g.traits().follows {
		g.works(t)
	} else {
		g.recover(t)
	}
	g.wantPrimary(t, s)
}

// connectIdle leaves a client at s that has read, and a connection that has sent nothing.
func (g *gateway) connectIdle(t *testing.T, s *server) {
	silent, err := net.Dial("tcp", g.traits().address(s))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = silent.Close() })
	if g.value == "" { // The gateway was skipped, or left out by -run.
		return
	}
	eventually(t, "read "+g.medium+" at server "+s.name, func(ctx context.Context) error {
		c, err := g.dial(ctx, g.target(s, g.c.owner))
		if err != nil {
			return err
		}
		t.Cleanup(c.close)
		_, err = c.get(ctx)
		return err
	})
}

// disconnected checks that the client of a server that has stopped gets an error.
func (g *gateway) disconnected(t *testing.T) {
	g.needClient(t)
	if m, ok := g.client.(mountClient); ok {
		m.endPause(t)
	}
	if bounded(t, "write", func(ctx context.Context) error { return g.client.put(ctx, "late") }) == nil {
		t.Error("a write was acknowledged after the server had stopped")
	}
}
