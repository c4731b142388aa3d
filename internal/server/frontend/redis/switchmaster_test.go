package redis_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// startSentinels starts a server with a disk and further gateways, and waits until they know each other.
func startSentinels(t *testing.T, count int, flags ...string) []*server.Server {
	all := []*server.Server{start(t, sentinelConfig(t, unusedPorts(t, 4), append(flags, "--disk", testDir(t), "--host", "host0")...), server.Options{})}
	for len(all) < count {
		joining := append(clienttest.GatewayFlags(t, all[0], flags...), "--host", fmt.Sprint("host", len(all)))
		all = append(all, start(t, sentinelConfig(t, unusedPorts(t, 4), joining...), server.Options{}))
	}
	awaitSentinels(t, all...)
	return all
}

// awaitSentinels waits until the servers know each other as Sentinels.
func awaitSentinels(t *testing.T, all ...*server.Server) {
	for _, s := range all {
		eventually(t, "the other Sentinels", func() bool {
			sentinels := 0
			for _, p := range s.Env().Catalog.State().Processes {
				if p.Sentinel.Addr != "" {
					sentinels++
				}
			}
			return sentinels == len(all)
		})
	}
}

func subscribeToSwitches(t *testing.T, s *server.Server) *redisClient {
	c := dialRedis(t, s)
	c.wantFlat("subscribe +switch-master :1", "SUBSCRIBE +switch-master")
	return c
}

// incrementers increments keys through go-redis, which repeats the unanswered commands when the master changes.
type incrementers struct {
	t     *testing.T
	calls [4]atomic.Int64
}

// startIncrementers fails the test if an increment is repeated, lost or refused.
func startIncrementers(t *testing.T, master string, number int, sentinels ...*server.Server) *incrementers {
	o := &redis.FailoverOptions{Dialer: virtualtest.DialContext, MasterName: master, DB: number, ReadTimeout: patience}
	for _, s := range sentinels {
		o.SentinelAddrs = append(o.SentinelAddrs, s.RedisAddr())
	}
	c, client := &incrementers{t: t}, redis.NewFailoverClient(o)
	var done atomic.Bool
	var wg sync.WaitGroup
	t.Cleanup(func() {
		done.Store(true)
		wg.Wait()
		client.Close()
	})
	for i := range c.calls {
		wg.Go(func() {
			for want := int64(1); !done.Load(); want++ {
				if got, err := client.Incr(context.WithoutCancel(t.Context()), fmt.Sprint(i)).Result(); got != want {
					t.Errorf("INCR number %d gives %d: %v", want, got, err)
					return
				}
				c.calls[i].Add(1)
			}
		})
	}
	c.advance()
	return c
}

// advance waits for further increments of each key.
func (c *incrementers) advance() {
	for i := range c.calls {
		goal := c.calls[i].Load() + 5
		eventually(c.t, "further writes", func() bool { return c.calls[i].Load() > goal || c.t.Failed() })
	}
}

// No planned change repeats a command, although the clients use another database than the master's own.
func TestPlannedChangesRepeatNoCommand(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testPlannedChangesRepeatNoCommand)
}

func testPlannedChangesRepeatNoCommand(t *testing.T) {
	all := startSentinels(t, 3)
	first, master, third := all[0], all[1], all[2]
	dialRedis(t, master).want("+OK", "SET k v")
	moveTo(t, first, "db0", master)
	addr := dialRedis(t, first).master("db0")
	clients := startIncrementers(t, "db0", 1, master, third)
	unchanged := func(after string) {
		clients.advance()
		for _, s := range all {
			if got := dialRedis(t, s).master("db0"); got != addr {
				t.Errorf("after %s, the master is %s and not %s", after, got, addr)
			}
		}
	}
	for _, name := range []string{"db0", "db1"} {
		for _, to := range []*server.Server{first, third} {
			moveTo(t, first, name, to)
			unchanged("a move of " + name)
		}
	}
	eventually(t, "db0 to close", func() bool { return clienttest.CloseUnused(t, third, clienttest.MediumID(t, first, "db0")) })
	unchanged("closing db0")
	dialRedis(t, first).want("v", "GET k")
	unchanged("opening db0")
	moveTo(t, first, "db1", master)
	maintenance := &atollv1.StartMaintenanceRequest{Host: master.Env().Session().Process().Host, Duration: durationpb.New(time.Hour)}
	clienttest.Succeeds(t)(first.Control().Hosts.StartMaintenance(t.Context(), maintenance))
	eventually(t, "db1 to leave the master", func() bool { return !clienttest.IsOpen(master, "db1") })
	unchanged("the start of maintenance")

	events := subscribeToSwitches(t, first)
	mustStop(t, master)
	clients.advance()
	if got, want := events.flatReply(), "message +switch-master db0 "+addr+" "+dialRedis(t, third).master("db0"); got != want {
		t.Errorf("the event is %q, want %q", got, want)
	}
}

// A user hears of no master of another user's database, even with a pattern for all channels.
func TestEventsKeepToTheirUser(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testEventsKeepToTheirUser)
}

func testEventsKeepToTheirUser(t *testing.T) {
	all := startSentinels(t, 2)
	s, master := all[0], all[1]
	alice, bob := logInNewUser(t, s, "alice"), logInNewUser(t, s, "bob")
	createNamed(t, s, "jobs", "alice")
	moveTo(t, s, "jobs", master)
	before := alice.master("jobs")
	alice.wantFlat("subscribe +switch-master :1", "SUBSCRIBE +switch-master")
	bob.wantFlat("psubscribe * :1", "PSUBSCRIBE *")

	mustStop(t, master)
	if got, want := alice.flatReply(), "message +switch-master jobs "+before+" "+dialRedis(t, s).master("jobs"); got != want {
		t.Errorf("the event is %q, want %q", got, want)
	}
	for reply := bob.flat("PING"); reply != "pong "; reply = bob.flatReply() {
		if strings.Contains(reply, "jobs") {
			t.Errorf("bob hears %s", reply)
		}
	}
}

// logInNewUser creates a user, and returns a connection of that user.
func logInNewUser(t *testing.T, s *server.Server, name string) *redisClient {
	clienttest.Succeeds(t)(s.Control().Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: name, Password: "secret"}))
	c := dialRedis(t, s)
	c.want("+OK", "AUTH "+name+" secret")
	return c
}

// A database leaves a master whose clients are idle, and follows them back. They keep their connections.
func TestDatabaseFollowsPastItsMaster(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testDatabaseFollowsPastItsMaster)
}

func testDatabaseFollowsPastItsMaster(t *testing.T) {
	all := startSentinels(t, 2, "--follow-after", "1s")
	dialRedis(t, all[0]).want("+OK", "SET k v")
	idle, busy := dialMaster(t, dialRedis(t, all[0]).master("db0")), dialRedis(t, all[1])
	idle.want("v", "GET k")
	eventually(t, "db0 to follow the busy client", func() bool {
		for range 10 {
			busy.want("v", "GET k")
		}
		return clienttest.IsOpen(all[1], "db0")
	})
	eventually(t, "db0 to return to its master", func() bool {
		for range 10 {
			idle.want("v", "GET k")
		}
		return clienttest.IsOpen(all[0], "db0")
	})
}
