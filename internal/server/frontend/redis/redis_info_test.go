package redis_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// wantKeyspace asks until INFO has learned of all databases, and compares their lines.
func (c *redisClient) wantKeyspace(want string) {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(2 * time.Minute))
	for {
		var n int
		io.WriteString(c, "INFO\r\n")
		_, err := fmt.Fscanf(c.Reader, "$%d\r\n", &n)
		text := make([]byte, n+2)
		if err == nil {
			_, err = io.ReadFull(c.Reader, text)
		}
		if err != nil {
			c.T.Fatal(err)
		}
		if !strings.Contains(string(text), "databases_unknown:0") {
			continue
		}
		if _, have, _ := strings.Cut(string(text), "# Keyspace\r\n"); !strings.HasPrefix(have, want) {
			c.T.Errorf("INFO has %q, want %q", have, want)
		}
		return
	}
}

// An agent that polls INFO, at any server, creates no database and keeps none open.
func TestRedisInfoLetsDatabasesClose(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRedisInfoLetsDatabasesClose)
}

func testRedisInfoLetsDatabasesClose(t *testing.T) {
	cfg := testConfig(t, testDir(t), "--disk", testDir(t))
	cfg.Redis = "127.0.0.1:0"
	first := start(t, cfg, server.Options{})
	cfg = testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0))
	cfg.Redis = "127.0.0.1:0"
	servers := []*server.Server{first, start(t, cfg, server.Options{})}
	agents := []*redisClient{dialRedis(t, servers[0]), dialRedis(t, servers[1])}
	poll := func(want string) {
		t.Helper()
		for _, agent := range agents {
			agent.wantKeyspace(want)
		}
	}
	write := func(reply, command string) {
		c := dialRedis(t, first)
		defer c.Close()
		c.want(reply, command)
	}
	closeIdle := func(want string) {
		t.Helper()
		for _, s := range servers {
			id, open := clienttest.MediumID(t, s, "db0"), clienttest.IsOpen(s, "db0")
			for end := time.Now().Add(2 * time.Minute); open && !clienttest.CloseUnused(t, s, id); poll(want) {
				if time.Now().After(end) {
					t.Fatal("the database stays open")
				}
			}
		}
	}
	anyOpen := func() bool { return clienttest.CountOpen(servers[0])+clienttest.CountOpen(servers[1]) > 0 }

	if poll("\r\n"); anyOpen() {
		t.Error("INFO has created a database")
	}
	for i, command := range []string{"SET a 1", "SET b 1"} {
		write("+OK", command)
		want := fmt.Sprintf("db0:keys=%d,expires=0", i+1)
		poll(want)
		closeIdle(want)
		if poll(want); anyOpen() {
			t.Error("INFO has opened the database")
		}
	}
	write(":1", "EXPIRE a 100000")
	closeIdle("db0:keys=2,expires=1")
	poll("db0:keys=2,expires=1")
}
