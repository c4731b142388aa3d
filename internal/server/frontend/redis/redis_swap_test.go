package redis_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// until reads lines up to one that begins with prefix, and returns it.
func (c *redisClient) until(prefix string) string {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(patience))
	for {
		line, err := c.Reader.ReadString('\n')
		if err != nil {
			c.T.Fatalf("waiting for %q: %v", prefix, err)
		}
		if strings.HasPrefix(line, prefix) {
			return strings.TrimSpace(line)
		}
	}
}

// send sends commands, one on each line.
func (c *redisClient) send(commands string) {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(patience))
	if _, err := io.WriteString(c, commands+"\n"); err != nil {
		c.T.Fatal(err)
	}
}

// swap sends SWAPDB until it is not told to retry, as it may be on a slow machine.
func (c *redisClient) swap(numbers string) {
	c.T.Helper()
	eventually(c.T, "SWAPDB "+numbers, func() bool {
		c.send("SWAPDB " + numbers)
		reply := c.until("")
		if reply != "+OK" && !strings.HasPrefix(reply, "-TRYAGAIN") {
			c.T.Fatalf("SWAPDB %s: %s", numbers, reply)
		}
		return reply == "+OK"
	})
}

func dialDatabase(t *testing.T, s *server.Server, number int) *redisClient {
	c := dialRedis(t, s)
	c.want("+OK", fmt.Sprint("SELECT ", number))
	return c
}

// Two databases with different primaries are swapped under clients at both servers.
func TestSwapDatabases(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSwapDatabases)
}

func testSwapDatabases(t *testing.T) {
	first, second := servertest.Pair(t)
	defer mustStop(t, second)
	servers := []*server.Server{first, second}
	live, spare := dialDatabase(t, first, 0), dialDatabase(t, second, 1)
	live.want("+OK", "SET k old")
	spare.want("+OK", "SET k new")
	spare.want(":2", "RPUSH jobs job job")
	moveTo(t, first, "db0", first)
	moveTo(t, first, "db1", second)
	if _, err := second.Control().Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"db0"}}); err != nil {
		t.Fatal(err)
	}
	var blocked, watching, tracking []*redisClient
	for i, s := range servers {
		blocked, watching, tracking = append(blocked, dialRedis(t, s)), append(watching, dialDatabase(t, s, i)), append(tracking, dialDatabase(t, s, i))
		blocked[i].send("BLPOP jobs 0")
		watching[i].want("+OK", "WATCH k")
		tracking[i].send("HELLO 3\nCLIENT TRACKING on\nGET k")
		tracking[i].until([]string{"old", "new"}[i])
	}
	eventually(t, "clients block", func() bool {
		live.send("INFO clients\nPING")
		defer live.until("+PONG")
		return live.until("blocked_clients") == "blocked_clients:2"
	})

	version := dialRedis(t, second)
	version.want("+OK", "SELECT db0@last")
	version.want("old", "GET k")

	spare.swap("1 0")
	live.want("new", "GET k")
	spare.want("old", "GET k")
	for i, s := range servers {
		blocked[i].until("job\r")
		watching[i].want("+OK", "MULTI")
		watching[i].want("+QUEUED", "SET k lost")
		watching[i].want("*-1", "EXEC")
		tracking[i].until("invalidate")
		dialDatabase(t, s, 0).want("new", "GET k")
		dialDatabase(t, s, 1).want("old", "GET k")
	}
	spare.want("-ERR no such database", "SELECT db2@1")
	spare.want("+OK", "SELECT db1@1") // Versions are swapped with the data.
	spare.want("old", "GET k")
	if _, err := second.Control().Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"db0"}}); err != nil {
		t.Fatal(err)
	}
	spare.want("+OK", "SELECT db0@last")
	spare.want("new", "GET k")
	version.want("-ERR the name of the selected version now means another database; SELECT it again", "GET k")
	for _, name := range []string{"db0", "db1"} {
		rec, err := first.Env().Catalog.MediumByName(t.Context(), name)
		if o, ok := clienttest.Handle(first, name); err != nil || !ok || o.ID() != rec.ID {
			t.Errorf("%s is not open under its name at the primary of db0: %v", name, err)
		}
	}

	missing := dialDatabase(t, second, 5)
	missing.want("$-1", "GET k")
	missing.swap("5 6")
	if _, err := first.Env().Catalog.MediumByName(t.Context(), "db5"); err == nil {
		t.Error("a swap of two missing databases has created one")
	}
	missing.swap("5 0")
	missing.want("new", "GET k")
	live.want(":0", "DBSIZE")
}

// A gateway that has looked a name up before a swap does not get the medium under it afterwards.
func TestSwapOvertakesLookup(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testSwapOvertakesLookup)
}

func testSwapOvertakesLookup(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s, ctx := start(t, cfg, server.Options{}), t.Context()
	c := dialRedis(t, s)
	c.want("+OK", "SET k v")
	router := route.New(route.Options{Catalog: s.Env().Catalog, Media: s.Media(), Auth: s.Env().Auth, Session: s.Env().Session, Log: s.Env().Log,
		AfterLookup: sync.OnceFunc(func() { c.swap("0 1") })})
	defer router.Close()
	local, _, err := router.Open(ctx, databaseRequest("db0"))
	if err != nil {
		t.Fatal(err)
	}
	defer local.Leave()
	c.want("$-1", "GET k")
	if rec, err := s.Env().Catalog.MediumByName(ctx, "db0"); err != nil || local.Rec.ID != rec.ID {
		t.Errorf("opened medium %v, but db0 is %v: %v", local.Rec.ID, rec.ID, err)
	}
}

// databaseRequest asks for a database as the Redis gateway does.
func databaseRequest(name string) route.Request {
	return route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindDB, Name: name, Follows: true}
}

// A swap that is called off before the databases are closed is not done.
func TestSwapCalledOff(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testSwapCalledOff)
}

func testSwapCalledOff(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, server.Options{})
	var opened []*route.Local
	for n := range 2 {
		dialDatabase(t, s, n).want("+OK", fmt.Sprint("SET k ", n))
		local, _, err := s.Env().Router.Open(t.Context(), databaseRequest(fmt.Sprint("db", n)))
		if err != nil {
			t.Fatal(err)
		}
		defer local.Leave()
		opened = append(opened, local)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := opened[0].SwapNames(ctx, &opened[1].EngineHandle); !errors.Is(err, context.Canceled) {
		t.Errorf("the swap has ended with %v", err)
	}
	dialRedis(t, s).want("0", "GET k")
}

// swapCall is INCR or GET in a database, or SWAPDB.
type swapCall struct {
	command   string
	db, other int
}

// swappedCounters says that each of three databases counts its writes, from a start of its own.
var swappedCounters = porcupine.Model{
	Init: func() any { return [3]int{0, 1e6, 2e6} },
	Step: func(state, in, out any) (bool, any) {
		n, c := state.([3]int), in.(swapCall)
		switch c.command {
		case "SWAPDB":
			n[c.db], n[c.other] = n[c.other], n[c.db]
			return true, n
		case "INCR":
			n[c.db]++
		}
		return out == n[c.db], n
	},
}

// Clients at two servers see one order of writes, reads and swaps, while both servers swap
// overlapping pairs and the databases are moved apart again.
func TestSwapLinearizable(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testSwapLinearizable)
}

func testSwapLinearizable(t *testing.T) {
	first, second := servertest.Pair(t)
	defer mustStop(t, second)
	servers, ctx := []*server.Server{first, second}, t.Context()
	for n := range 3 {
		dialDatabase(t, servers[n%2], n).want("+OK", fmt.Sprint("SET n ", n*1e6))
	}
	var mu sync.Mutex
	var history []porcupine.Operation
	var events atomic.Int64 // This orders calls and returns, which can share an instant of virtual time.
	do := func(r *redis.Client, c swapCall) (done bool) {
		op := porcupine.Operation{Input: c, Call: events.Add(1)}
		var err error
		if c.command == "SWAPDB" {
			err = r.Do(ctx, c.command, c.db, c.other).Err()
		} else {
			op.Output, err = r.Do(ctx, c.command, "n").Int()
		}
		op.Return = events.Add(1)
		if err != nil {
			if !strings.HasPrefix(err.Error(), "TRYAGAIN") { // TRYAGAIN means that nothing was done.
				t.Errorf("%v: %v", c, err)
			}
			t.Logf("%v: %v", c, err)
			return false
		}
		mu.Lock()
		defer mu.Unlock()
		history = append(history, op)
		return true
	}
	dial := func(s *server.Server, n int) *redis.Client {
		r := redis.NewClient(&redis.Options{Dialer: virtualtest.DialContext, Addr: s.RedisAddr(), DB: n, MaxRetries: -1, ReadTimeout: patience, PoolSize: 1})
		t.Cleanup(func() { r.Close() })
		return r
	}
	var stop atomic.Bool
	var clients, swappers sync.WaitGroup
	for i, s := range servers {
		for n := range 3 {
			r := dial(s, n)
			clients.Go(func() {
				for last := false; !last && !t.Failed(); time.Sleep(2 * time.Millisecond) { // The pause keeps the history short enough to check.
					last = stop.Load()
					do(r, swapCall{command: []string{"INCR", "GET"}[rand.IntN(2)], db: n})
				}
			})
		}
		r := dial(s, 0)
		swappers.Go(func() {
			for n := i; n < i+4 && !t.Failed(); {
				// The move is refused while a swap has the database, which is fine too.
				_, _ = s.Control().Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: fmt.Sprint("db", n%3), To: second.APIAddr()})
				if do(r, swapCall{"SWAPDB", n % 3, (n + 1) % 3}) {
					n++
				}
			}
		})
	}
	swappers.Wait()
	stop.Store(true)
	clients.Wait()
	t.Logf("%d operations", len(history))
	if res := porcupine.CheckOperationsTimeout(swappedCounters, history, patience); res != porcupine.Ok {
		t.Errorf("the operations are not linearizable: %v", res)
	}
}

// A swap is refused with the cause, and changes nothing, beside a server of the release that could
// serve a database under its old name, and while a database has a script or a user that cannot follow it.
func TestSwapRefused(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSwapRefused)
}

func testSwapRefused(t *testing.T) {
	first, second := servertest.Pair(t)
	defer mustStop(t, second)
	ctx, c := t.Context(), dialRedis(t, first)
	c.want("+OK", "SET k v")
	moveTo(t, first, "db0", first)
	refused := func(c *redisClient, want string) {
		t.Helper()
		if reply := c.until(""); !strings.HasPrefix(reply, want) {
			t.Errorf("%s, want %s", reply, want)
		}
	}
	scripted, beside := dialDatabase(t, first, 4), dialRedis(t, first)
	scripted.want("+OK", "SET other v")
	moveTo(t, first, "db4", first)
	local, _, err := first.Env().Router.Open(ctx, databaseRequest("db4"))
	if err != nil {
		t.Fatal(err)
	}
	defer local.Leave()
	turn := local.Engine.(*db.DB).Enter() // This locks the database as a script does.
	endScript := sync.OnceFunc(func() { turn.Leave() })
	defer endScript()
	beside.send("SWAPDB 0 4")

	var waiting []*redisClient
	for i, s := range []*server.Server{first, second} {
		dialDatabase(t, s, 1+i).want("+OK", "SET other v")
		name := fmt.Sprint("db", 1+i)
		moveTo(t, first, name, s)
		user, _, err := s.Env().Router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindDB, Name: name})
		if err != nil {
			t.Fatal(err)
		}
		defer user.Leave()
		waiting = append(waiting, dialRedis(t, second))
		waiting[i].send(fmt.Sprint("SWAPDB 0 ", 1+i))
	}
	for i, c := range waiting {
		refused(c, fmt.Sprintf(`-TRYAGAIN the databases were not swapped: "db%d" is in use by REPLICAOF, an import`, 1+i))
	}
	refused(beside, `-TRYAGAIN the databases were not swapped: "db4" is busy with a script`)
	c.want("v", "GET k")
	endScript()
}

// Each user swaps only their own databases.
func TestSwapKeepsUsersApart(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testSwapKeepsUsersApart)
}

func testSwapKeepsUsersApart(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "0.0.0.0:0" // This address requires logins.
	s, ctx := start(t, cfg, server.Options{}), t.Context()
	login := func(name string) *redisClient {
		if _, err := s.Control().Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name, Password: "secret"}); err != nil {
			t.Fatal(err)
		}
		c := dialRedisTLS(t, s)
		c.want("-NOAUTH Authentication required.", "SWAPDB 0 1")
		c.want("+OK", "AUTH "+name+" secret")
		c.want("+OK", "SET k "+name)
		return c
	}
	alice, bob := login("alice"), login("bob")
	alice.swap("0 1")
	alice.want("$-1", "GET k")
	bob.want("bob", "GET k")
	if _, err := s.Control().Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "alice/db1", Owner: "bob"}); err != nil {
		t.Fatal(err)
	}
	alice.want("-NOPERM this user has no permissions for that", "SWAPDB 0 1")
	alice.want("-NOPERM this user has no permissions for that", "SWAPDB 1 2")
	bob.want("+OK", "SELECT alice/db1")
	bob.want("alice", "GET k")
}

// A swap gives no respite from a quota that is used up.
func TestSwapKeepsQuota(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testSwapKeepsQuota)
}

func testSwapKeepsQuota(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, server.Options{})
	zero, one := dialDatabase(t, s, 0), dialDatabase(t, s, 1)
	zero.want("+OK", "SET k v")
	setQuota := func(r *atollv1.SetQuotaRequest) {
		if _, err := s.Control().Names.SetQuota(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	setQuota(&atollv1.SetQuotaRequest{Name: "db0", Bytes: 1 << 20}) // This is less than the free space that a database needs.
	zero.swap("0 1")
	one.want("-OOM no space left", "SET k more")
	one.want("v", "GET k")
	zero.want("+OK", "SET k other")
	setQuota(&atollv1.SetQuotaRequest{User: catalog.Root, Bytes: 1 << 20})
	zero.swap("0 1")
	one.want("-OOM no space left", "SET k more")
	one.want("other", "GET k")
}

// A catalog that is restored from a backup from before a swap gets the new names from the logs.
func TestSwapOutlastsOldBackup(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, socket := t.Context(), testDir(t)+"/etcd.sock"
	etcd := func() *kv.EtcdServer {
		e, err := kv.StartEtcd(ctx, kv.EtcdOptions{Dir: testDir(t) + "/etcd", Name: "one", ClientSocket: socket, Log: clienttest.Log(t)})
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	lost := etcd()
	cfg := testConfig(t, testDir(t), "--etcd", "unix://"+socket)
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, server.Options{})
	dialDatabase(t, s, 0).want("+OK", "SET k old")
	dialDatabase(t, s, 1).want("+OK", "SET k new")
	var backup bytes.Buffer
	if err := s.Membership().WriteBackup(ctx, &backup); err != nil {
		t.Fatal(err)
	}
	dialRedis(t, s).swap("0 1")
	mustStop(t, s)
	if err := lost.Close(); err != nil {
		t.Fatal(err)
	}

	defer etcd().Close()
	if _, err := server.Refill(ctx, cfg, clienttest.Log(t), &backup); err != nil {
		t.Fatal(err)
	}
	s = start(t, cfg, server.Options{})
	defer mustStop(t, s)
	eventually(t, "compared with the nodes", func() bool { return s.Env().Catalog.State().Restored == nil })
	dialDatabase(t, s, 0).want("new", "GET k")
	dialDatabase(t, s, 1).want("old", "GET k")
}
