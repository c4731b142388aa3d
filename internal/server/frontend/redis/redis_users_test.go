package redis_test

import (
	"crypto/tls"
	"net"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// dialRedisTLS connects to a door that is open beyond loopback.
func dialRedisTLS(t *testing.T, s *server.Server) *redisClient {
	t.Helper()
	_, port, _ := net.SplitHostPort(s.RedisAddr())
	c, err := virtualtest.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	return &redisClient{clienttest.NewRedis(t, tls.Client(c, &tls.Config{InsecureSkipVerify: true}))}
}

// Beyond loopback clients of Redis speak TLS and are users of Atoll, each with databases of its
// own, also where another server has these open.
func TestRedisUsers(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRedisUsers)
}

func testRedisUsers(t *testing.T) {
	cfg := testConfig(t, testDir(t), "--disk", testDir(t))
	cfg.Redis = "0.0.0.0:0"
	first := start(t, cfg, server.Options{})
	cfg = testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0))
	cfg.Redis = "0.0.0.0:0"
	second := start(t, cfg, server.Options{})
	for _, u := range []*atollv1.CreateUserRequest{{Name: "alice", Password: "a"}, {Name: "bob", Password: "b"}, {Name: "carol", Password: "c", Admin: true}} {
		if _, err := first.Control().Users.CreateUser(t.Context(), u); err != nil {
			t.Fatal(err)
		}
	}
	const wrong, denied = "-WRONGPASS invalid username-password pair or user is disabled.", "-NOPERM this user has no permissions for that"
	alice, bob, far, carol := dialRedisTLS(t, first), dialRedisTLS(t, first), dialRedisTLS(t, second), dialRedisTLS(t, second)
	alice.want("-NOAUTH Authentication required.", "GET k")
	alice.want(wrong, "AUTH alice b")
	alice.want(wrong, "AUTH root a")
	alice.want("+OK", "AUTH alice a")
	alice.want("alice", "ACL WHOAMI")
	alice.want("+OK", "SET k hers")
	if rec, err := first.Env().Catalog.MediumByName(t.Context(), "alice/db0"); err != nil || rec.Owner != "alice" {
		t.Errorf("alice/db0 belongs to %q, %v", rec.Owner, err)
	}

	bob.want("+OK", "AUTH bob b")
	bob.want("$-1", "GET k")
	bob.want("+OK", "SET k his")
	bob.want(denied, "SELECT alice/db0")
	bob.want("-NOPERM this user has no permissions to run the 'config|set' command", "CONFIG SET notify-keyspace-events KEA")
	far.want("+OK", "AUTH bob b")
	far.want("his", "GET k")
	far.want("+OK", "FLUSHALL")
	bob.want("$-1", "GET k")
	far.want(denied, "SELECT alice/db0")

	carol.want("+OK", "AUTH carol c")
	carol.want("+OK", "CONFIG SET notify-keyspace-events KEA")
	carol.want("+OK", "SELECT alice/db0")
	carol.want("hers", "GET k")
}
