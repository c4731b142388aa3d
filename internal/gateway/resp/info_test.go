package resp_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// runAll sends each line as a command, with ~ for a space inside an argument, and returns the replies.
func (c *client) runAll(lines string) (replies []string) {
	c.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		args := strings.Fields(line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "~", " ")
		}
		replies = append(replies, c.do(args...))
	}
	return replies
}

var measured = regexp.MustCompile(`usec=\d+,usec_per_call=[\d.]+,|,avg_ttl=\d+`)

// info returns the lines of INFO that begin with one of the prefixes, sorted and without times.
func (c *client) info(prefixes ...string) string {
	c.t.Helper()
	var lines []string
	for line := range strings.Lines(measured.ReplaceAllString(c.do("INFO", "everything"), "")) {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(line, p) }) && !strings.HasPrefix(line, "cmdstat_info") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (c *client) wantInfo(want string, prefixes ...string) {
	c.t.Helper()
	if have := c.info(prefixes...); have != want {
		c.t.Errorf("INFO has\n%s\nwant\n%s", have, want)
	}
}

const counted = `
CONFIG RESETSTAT
SET a 1
SET b 2 EX 1000
SET c 3 EX 3000
PERSIST c
GET a
GET b
GET none
MGET a none b
EXISTS a none none
TYPE a
TTL none
HSET h f v
EXPIRE h 2000
HGET h missing
HGET none f
GET h
INCR h
GETDEL none
GETSET a 2
SADD s x
SUNIONSTORE u s none
ZUNION 2 s none
OBJECT ENCODING a
XLEN none
GET
NOPE
CLIENT GETNAME
CLIENT SETNAME a~b
MULTI
GET a
DEL u
EXEC
SELECT 3
GET none
SET other 1 EX 1000
RENAME other renamed
SELECT 0`

const countedAtPrimary = `
MULTI
LPUSH a x
EXEC
EVAL return~redis.call('get','a') 0
EVAL return~redis.call('incr','h') 0
EVAL redis.pcall('incr','h')~return~{err='MINE~own'} 0`

func TestInfoLikeRedis(t *testing.T) {
	fields := []string{"cmdstat_", "errorstat_", "db", "keyspace_", "total_error_replies"}
	theirs := redis(t)
	theirs.runAll(counted)
	want := theirs.info(fields...)
	theirs.runAll(countedAtPrimary)
	wantMore := theirs.info(fields...)

	for server, name := range []string{"primary", "forwarded"} {
		t.Run(name, func(t *testing.T) {
			ours := startCluster(t, 2).dial(server, "alice")
			ours.runAll("SELECT 3\nSET warm 1\nDEL warm\nSELECT 0\nSET warm 1\nGET warm\nDEL warm")
			ours.runAll(counted)
			ours.wantInfo(want, fields...)
			if server == 0 {
				ours.runAll(countedAtPrimary)
				ours.wantInfo(wantMore, fields...)
			}
			ours.wantInfo("databases_unknown:0", "databases")
			_, line, _ := strings.Cut(ours.do("INFO", "keyspace"), "avg_ttl=")
			if ttl, _ := strconv.Atoi(strings.Fields(line)[0]); ttl > 1_500_000 || ttl < 1_000_000 {
				t.Errorf("avg_ttl is %d, want nearly 1500 s", ttl)
			}
			ours.want("+OK", "SET", "short", "1", "PX", "1")
			awaitCondition(t, "the key expires", func() bool { return ours.info("expired_keys") == "expired_keys:1" })
			ours.want("+OK", "CONFIG", "RESETSTAT")
			ours.wantInfo("cmdstat_config|resetstat:calls=1,rejected_calls=0,failed_calls=0\nexpired_keys:0\nkeyspace_hits:0\nkeyspace_misses:0",
				"cmdstat_", "errorstat_", "keyspace_", "expired_keys")
		})
	}
}

func TestInfoKeepsUsersApart(t *testing.T) {
	login := users(t)
	alice, bob := login("alice"), login("bob")
	alice.runAll(counted)
	fields := []string{"cmdstat_", "errorstat_", "db", "keyspace_", "total_error_replies"}
	before := alice.info(fields...)
	bob.wantInfo("keyspace_hits:0\nkeyspace_misses:0\ntotal_error_replies:0", fields...)
	bob.want("+OK", "CONFIG", "RESETSTAT")
	alice.wantInfo(before, fields...)
	alice.want("+OK", "AUTH", "carol", "secret")
	alice.wantInfo("keyspace_hits:0\nkeyspace_misses:0\ntotal_error_replies:0", fields...)
}

// INFO finds databases that no client has opened, and says how many it could not look at.
func TestInfoOpensDatabases(t *testing.T) {
	var all *shelf
	ready := make(chan struct{})
	addr, all := start(t, resp.Options{Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
		if <-ready; name == "db7" {
			return resp.Database{}, atoll.ErrUnavailable
		}
		return all.open(ctx, user, name, create)
	}})
	close(ready)
	c := dial(t, addr)
	c.runAll("SELECT 2\nSET k v EX 1000\nSELECT 0")
	all.server.Idle()
	c.wantInfo("databases_unknown:1\ndb2:keys=1,expires=1", "db", "databases")

	// The next read finds db0, although it was missing when INFO ran.
	made, err := all.open(t.Context(), "", "db0", true)
	if err != nil {
		t.Fatal(err)
	}
	made.Leave()
	all.put("db0", all.get("db2"))
	all.put("unused", made.DB)
	c.want("v", "GET", "k")
}

func TestInfoDoesNotCountAsUse(t *testing.T) {
	servers := startCluster(t, 2)
	servers.dial(0, "alice").want("+OK", "SET", "k", "v")
	for server := range 2 {
		agent, primary := servers.dial(server, "alice"), servers.first
		agent.want("v", "GET", "k")
		primary.server.IdleAround(func() { agent.wantInfo("db0:keys=1,expires=0\nrdb_changes_since_last_save:1", "db", "rdb_changes") })
		primary.mu.Lock()
		if primary.held != 0 {
			t.Errorf("INFO at server %d keeps the database open", server)
		}
		primary.mu.Unlock()
	}
}

func TestErrorCodesAreBounded(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	for _, text := range []string{"a:b,c=d x", strings.Repeat("L", 100) + " x", "word"} {
		c.do("EVAL", "return {err=ARGV[1]}", "0", text)
	}
	c.wantInfo("errorstat_ERR:count=3", "errorstat_")
	for i := range 200 {
		c.do("EVAL", "return {err=ARGV[1]}", "0", fmt.Sprint("CODE", i, " x"))
	}
	if n := strings.Count(c.info("errorstat_"), "errorstat_"); n != 128 {
		t.Errorf("%d codes are kept", n)
	}
	c.wantInfo("total_error_replies:203", "total_error")
}

func TestMetrics(t *testing.T) {
	primary, s := startForwarding(t)
	addr, direct := start(t, resp.Options{})
	dial(t, primary).want("+OK", "SET", "k", "v")
	dial(t, s.addr).runAll("GET k\nGET k")
	dial(t, addr).runAll("SET k v\nGET k\nGET none\nLPOP k\nCONFIG RESETSTAT\nGET k\nGET\nNOPE\nEVAL return~{err='SECRET~x'} 0")
	for server, want := range map[*resp.Server]map[string]float64{
		s.server: {"forwarded_commands_total": 2, "commands_total get": 0},
		direct.server: {"connections": 1, "commands_total get": 3, "commands_total config|resetstat": 1, "command_errors_total get": 1, "command_errors_total lpop": 1,
			"key_lookups_total hit": 2, "key_lookups_total miss": 1, "errors_total ERR": 2, "errors_total WRONGTYPE": 1, "errors_total other": 1, "errors_total SECRET": 0},
	} {
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(server.Collector())
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		have := map[string]float64{}
		for _, f := range families {
			for _, m := range f.GetMetric() {
				name := strings.TrimPrefix(f.GetName(), "atoll_redis_")
				for _, label := range m.GetLabel() {
					name += " " + label.GetValue()
				}
				have[name] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
		for name, n := range want {
			if have[name] != n {
				t.Errorf("%s is %v, want %v", name, have[name], n)
			}
		}
	}
}

// BenchmarkPipeline measures the commands themselves: what is counted for each shows here.
func BenchmarkPipeline(b *testing.B) {
	const depth = 500
	for _, command := range [][]string{{"GET", "k"}, {"HGET", "h", "f"}, {"SET", "k", "v"}} {
		b.Run(command[0], func(b *testing.B) {
			addr, _ := start(b, resp.Options{})
			c := dial(b, addr)
			c.do("SET", "k", "v")
			c.do("HSET", "h", "f", "v")
			requests := []byte(strings.Repeat(encode(command...), depth))
			size := len("$1\r\nv\r\n")
			if command[0] == "SET" {
				size = len("+OK\r\n")
			}
			for range (b.N + depth - 1) / depth {
				if _, err := c.Write(requests); err != nil {
					b.Fatal(err)
				}
				if _, err := c.r.Discard(depth * size); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
