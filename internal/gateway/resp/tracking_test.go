package resp_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

const invalidAll = "[invalidate (nil)]"

// pushedBefore sends a command and returns the invalidations that come before its reply.
func (c *client) pushedBefore(args ...string) (pushes []string, reply string) {
	c.t.Helper()
	c.send(args...)
	for reply = c.reply(false); strings.HasPrefix(reply, "[invalidate "); reply = c.reply(false) {
		pushes = append(pushes, reply)
	}
	return pushes, reply
}

// converse runs lines of commands, those after "other:" on another connection. It returns the
// replies of the first, each with the invalidations that the line has caused.
func converse(c, other *client, lines string) (log []string) {
	c.t.Helper()
	c.do("HELLO", "3")
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		var pushes, replies []string
		for command := range strings.SplitSeq(line, ";") {
			if command, isOthers := strings.CutPrefix(command, "other:"); isOthers {
				other.runAll(command)
				continue
			}
			more, reply := c.pushedBefore(strings.Fields(command)...)
			pushes, replies = append(pushes, more...), append(replies, reply)
		}
		for range 2 { // Both go through the primary; the second comes after the round of the first.
			more, _ := c.pushedBefore("DBSIZE")
			pushes = append(pushes, more...)
		}
		slices.Sort(pushes)
		log = append(log, fmt.Sprintln(strings.TrimSpace(line), replies, pushes))
	}
	return log
}

const tracked = `
other:MSET a 1 b 2 c 3
CLIENT TRACKINGINFO; CLIENT GETREDIR; CLIENT CACHING yes
CLIENT TRACKING maybe; CLIENT TRACKING on PREFIX a; CLIENT TRACKING on BCAST OPTIN; CLIENT TRACKING on OPTIN OPTOUT; CLIENT TRACKING on REDIRECT 99999
CLIENT TRACKING on; CLIENT TRACKINGINFO; CLIENT GETREDIR; CLIENT TRACKING on BCAST; CLIENT CACHING yes; CLIENT CACHING no
MGET a b none
other:SET a 2
other:SET a 3
other:SET c 4
other:MSET b 3 none 1
GET a; SET a own
HGET h f; ZUNION 1 z;other:HSET h f v;other:ZADD z 1 m
GET a; GET b;other:RENAME a b
GET b;other:EXPIRE b 1000
GET b;other:DEL b
EVAL return(redis.call('get','c')) 1 c;other:SET c 5
MULTI; GET c; INCR n; EXEC;other:MSET c 6 n 6
LLEN q;other:EVAL redis.call('rpush','q',1) 0
GET c;other:FLUSHDB
other:SET c 7
GET c; CLIENT TRACKING off;other:SET c 8
CLIENT TRACKING on OPTIN; CLIENT TRACKING on OPTOUT; CLIENT CACHING yes; CLIENT TRACKINGINFO; GET a; GET b;other:MSET a 1 b 1
CLIENT CACHING yes; PING; GET a;other:SET a 2
CLIENT CACHING yes; MULTI; GET a; GET b; EXEC; GET c;other:MSET a 3 b 3 c 3
MULTI; GET a; CLIENT CACHING yes; GET b; EXEC; GET c;other:MSET a 3 b 3 c 3
CLIENT TRACKING off; CLIENT TRACKING on OPTOUT; CLIENT CACHING no; GET a; GET b;other:MSET a 4 b 4
CLIENT CACHING no; PING; GET a;other:SET a 5
CLIENT TRACKING off; CLIENT TRACKING on NOLOOP; MGET a b c; SET a 6; MULTI; DEL b; EXEC;other:SET c 6
CLIENT TRACKING off; CLIENT TRACKING on BCAST PREFIX x PREFIX xy
CLIENT TRACKING on BCAST PREFIX u: PREFIX v: NOLOOP; CLIENT TRACKINGINFO; CLIENT TRACKING on BCAST PREFIX u
other:MSET u:1 1 v:1 1 u:2 2 w 3
other:SET u:1 2
SET v:1 own; SUNIONSTORE v:1 none
other:FLUSHDB
CLIENT TRACKING off; CLIENT TRACKING on BCAST; SET any 1`

func TestTrackingLikeRedis(t *testing.T) {
	theirs := redis(t)
	want := converse(theirs, theirs.another(), tracked)
	for reader := range 2 {
		servers := startCluster(t, 2)
		for i, have := range converse(servers.dial(reader, "alice"), servers.dial(1-reader, "alice"), tracked) {
			if have != want[i] {
				t.Errorf("at server %d:\n%sRedis:\n%s", reader, have, want[i])
			}
		}
	}
}

// tracking returns a client of version 3 that tracks keys.
func (c *cluster) tracking(server int, options ...string) *client {
	x := c.dial(server, "alice")
	x.do("HELLO", "3")
	x.want("+OK", append([]string{"CLIENT", "TRACKING", "on"}, options...)...)
	return x
}

// skipTo reads invalidations of everything, of which there may be any number, and then a reply.
func (c *client) skipTo(want string) {
	c.t.Helper()
	have := c.reply(false)
	for have == invalidAll {
		have = c.reply(false)
	}
	if have != want {
		c.t.Fatalf("got %s, want %s", have, want)
	}
}

// An idle or blocked client gets invalidations for expiry, and for writes that come from no Redis client.
func TestTrackingWithoutAsking(t *testing.T) {
	for server := range 2 {
		servers := startCluster(t, 2)
		writer, c := servers.dial(0, "alice"), servers.tracking(server)
		writer.want("+OK", "MSET", "a", "1", "b", "2", "c", "3")
		c.want("[1 2 3]", "MGET", "a", "b", "c")
		if err := servers.first.get("db0").Update(t.Context(), func(tx *db.Tx) error { tx.Del(db.None, []byte("a")); return nil }); err != nil {
			t.Fatal(err)
		}
		c.hears("[invalidate [a]]")
		servers.first.server.Idle()

		expiry := servers.tracking(server, "BCAST", "PREFIX", "short", "NOLOOP")
		expiry.want("+OK", "SET", "short", "1", "PX", "1")
		expiry.hears("[invalidate [short]]")

		c.send("BLPOP", "queue", "0")
		awaitCondition(t, "it blocks", func() bool { return strings.Contains(writer.do("INFO", "clients"), "blocked_clients:1\r") })
		writer.want(":1", "DEL", "b")
		c.hears("[invalidate [b]]")
		writer.want(":1", "RPUSH", "queue", "x")
		c.hears("[queue x]")
	}
}

// A blocking command holds up neither the reply to a read before it, nor the invalidation.
func TestTrackingBehindBlocking(t *testing.T) {
	servers := startCluster(t, 2)
	writer, c := servers.dial(0, "alice"), servers.tracking(1)
	c.want("+OK", "SET", "k", "old")
	c.pipeline("GET k", "BLPOP queue 0")
	writer.awaitBlocked("1")
	writer.want("+OK", "SET", "k", "new")
	c.hears("old", "[invalidate [k]]")
	writer.want(":1", "RPUSH", "queue", "x")
	c.hears("[queue x]")
}

// An invalidation that goes to another connection during a blocking read is repeated after the reply.
func TestTrackingRedirectBehindBlocking(t *testing.T) {
	servers := startCluster(t, 2)
	writer, target := servers.dial(0, "alice"), servers.tracking(1)
	id := target.do("CLIENT", "ID")[1:]
	c := servers.tracking(1, "REDIRECT", id)
	c.want("+OK", "SET", "k", "old")
	c.pipeline("GET k", "XREAD BLOCK 0 STREAMS s 0")
	c.hears("old")
	writer.awaitBlocked("1")
	writer.want("+OK", "SET", "k", "new")
	target.hears("[invalidate [k]]")
	writer.want("1-1", "XADD", "s", "1-1", "f", "v")
	c.hears("[s [[1-1 [f v]]]]")
	for !strings.Contains(target.reply(false), "[k]") { // The invalidation of s may come first.
	}
}

// A broadcast goes on after a lapse of the lease, although its client is blocked.
func TestTrackingAfterLapse(t *testing.T) {
	servers := startCluster(t, 1)
	writer, c := servers.dial(0, "alice"), servers.tracking(0, "BCAST")
	c.send("BLPOP", "queue", "0")
	awaitCondition(t, "it blocks", func() bool { return strings.Contains(writer.do("INFO", "clients"), "blocked_clients:1\r") })
	servers.first.server.Lapse()
	c.hears(invalidAll, invalidAll) // One comes when the lease is lost, and one when it is back.
	writer.want("+OK", "SET", "k", "1")
	c.hears("[invalidate [k]]")
}

func TestTrackingRedirect(t *testing.T) {
	for server := range 2 {
		servers := startCluster(t, 2)
		writer, target, stranger := servers.dial(0, "alice"), servers.dial(server, "alice"), servers.dial(server, "bob")
		id := target.do("CLIENT", "ID")[1:]
		stranger.want("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", id)
		target.want("[subscribe __redis__:invalidate :1]", "SUBSCRIBE", "__redis__:invalidate")
		writer.want("+OK", "MSET", "a", "1", "b", "2")
		c := servers.dial(server, "alice")
		c.want("+OK", "CLIENT", "TRACKING", "on", "REDIRECT", id)
		c.want(":"+id, "CLIENT", "GETREDIR")
		c.want("1", "GET", "a")
		writer.want("+OK", "SET", "a", "2")
		target.hears("[message __redis__:invalidate [a]]")
		writer.want("+OK", "FLUSHDB")
		target.hears("[message __redis__:invalidate (nil)]")

		third := servers.tracking(server, "REDIRECT", id)
		third.want("(nil)", "GET", "b")
		target.want("+RESET", "RESET")
		target.want("+OK", "AUTH", "bob", "any")
		writer.want("+OK", "SET", "b", "3")
		third.hears("[tracking-redir-broken :" + id + "]")
		target.want("+PONG", "PING")
	}
}

// When the database is lost, or the connection to its primary, everything is invalid and tracking goes on.
func TestTrackingAfterLoss(t *testing.T) {
	replace := func(servers *cluster) { servers.first.get("db0").Abort() }
	cut := func(servers *cluster) {
		servers.mu.Lock()
		defer servers.mu.Unlock()
		for _, conn := range servers.conns {
			conn.Close()
		}
	}
	for name, test := range map[string]struct {
		server int
		lose   func(*cluster)
	}{"local": {0, replace}, "remote": {1, replace}, "cut": {1, cut}} {
		t.Run(name, func(t *testing.T) {
			servers := startCluster(t, 2)
			writer := servers.dial(0, "alice")
			writer.want("+OK", "SET", "k", "1")
			c, all := servers.tracking(test.server), servers.tracking(test.server, "BCAST")
			c.want("1", "GET", "k")
			test.lose(servers)
			c.hears(invalidAll)
			all.hears(invalidAll)
			all.send("DBSIZE") // This is answered when the broadcast is back.
			for !strings.HasPrefix(all.reply(false), ":") {
			}
			writer.want("+OK", "SET", "k", "2")
			all.skipTo("[invalidate [k]]")
			c.send("GET", "k")
			c.skipTo("2")
			writer.want("+OK", "SET", "k", "3")
			c.skipTo("[invalidate [k]]")
		})
	}
}

func TestTrackingOtherDatabases(t *testing.T) {
	servers := startCluster(t, 2)
	writer := servers.dial(0, "alice")
	writer.runAll("SET k 0\nSELECT 1\nSET k 1")
	for server := range 2 {
		c, all := servers.tracking(server), servers.tracking(server, "BCAST")
		c.want("0", "GET", "k")
		c.want("+OK", "SELECT", "1")
		if pushes, _ := c.pushedBefore("GET", "k"); len(pushes) == 0 {
			c.hears(invalidAll)
		}
		all.send("SELECT", "1")
		all.skipTo("+OK")
		all.send("DBSIZE") // This is answered when the broadcast has moved.
		all.skipTo(":1")
		writer.want("+OK", "SET", "k", "1")
		c.hears("[invalidate [k]]")
		all.skipTo("[invalidate [k]]")

		c.send("SELECT", "9") // This database does not exist.
		c.skipTo("+OK")
		c.send("GET", "k")
		c.skipTo("(nil)")
		if pushed := c.reply(false); pushed != "[invalidate [k]]" && pushed != invalidAll {
			t.Errorf("a key of a missing database: %s", pushed)
		}
	}
}

func TestTrackingIsBounded(t *testing.T) {
	addr, s := start(t, resp.Options{})
	s.server.SetSlices(time.Hour) // A command that pauses reports its changes in several batches.
	modest, greedy := dial(t, addr), dial(t, addr)
	modest.want("+OK", "SET", "k", "v")
	for _, c := range []*client{modest, greedy} {
		c.runAll("HELLO 3\nCLIENT TRACKING on\nGET k")
	}
	evicted := 0
	for i := range 400 {
		pushes, _ := greedy.pushedBefore("EXISTS", fmt.Sprint(i, strings.Repeat("x", 100<<10)))
		evicted += len(pushes)
	}
	if n := s.server.TrackedBytes(); n > 32<<20 || evicted == 0 {
		t.Errorf("%d bytes are tracked after %d invalidations", n, evicted)
	}
	modest.want("+PONG", "PING")
	greedy.Close()
	awaitCondition(t, "its keys are forgotten", func() bool { return s.server.TrackedBytes() < 1<<10 })

	all, many := dial(t, addr), []string{"CLIENT", "TRACKING", "on", "BCAST"}
	for i := range 257 {
		many = append(many, "PREFIX", fmt.Sprint(i, ":"))
	}
	all.want("-ERR a client can track 256 prefixes, of 64 KiB together", many...)
	all.runAll("HELLO 3\nCLIENT TRACKING on BCAST")
	long := []string{"MSET"}
	for i := range 11 {
		long = append(long, fmt.Sprint(i, strings.Repeat("x", 100<<10)), "1")
	}
	modest.want("+OK", long...)
	all.hears(invalidAll)

	short := []string{"MSET"} // These keys are too many to match with 100 broadcasts.
	for i := range 1001 {
		short = append(short, fmt.Sprint(i), "1")
	}
	for range 99 {
		dial(t, addr).want("+OK", "CLIENT", "TRACKING", "on", "BCAST")
	}
	modest.want("+OK", short...)
	all.hears(invalidAll)
}

// cachingClient keeps what it has read until that is invalidated, as client libraries do.
type cachingClient struct {
	*client
	cache map[string]string
}

// readAll pipelines reads of keys.
func (c *cachingClient) readAll(keys []string) {
	var requests strings.Builder
	for _, key := range keys {
		requests.WriteString(encode("CLIENT", "CACHING", "yes") + encode("GET", key))
	}
	if _, err := io.WriteString(c, requests.String()); err != nil {
		c.t.Fatal(err)
	}
	for _, key := range keys {
		c.next()
		c.cache[key] = c.next()
	}
}

// next returns the next reply, and obeys the invalidations before it.
func (c *cachingClient) next() string {
	for {
		reply := c.reply(false)
		if !c.obey(reply) {
			return reply
		}
	}
}

func (c *cachingClient) obey(push string) bool {
	keys, is := strings.CutPrefix(push, "[invalidate ")
	if push == invalidAll {
		clear(c.cache)
	} else if is {
		delete(c.cache, strings.Trim(keys, "[]"))
	}
	return is
}

// However reads, writes and broken sessions interleave, no stale value stays in a cache.
func TestTrackingLeavesNothingStale(t *testing.T) {
	keys, rng := strings.Fields("a b c d"), rand.New(rand.NewPCG(1, 1))
	servers := startCluster(t, 2)
	truth := servers.dial(0, "alice")
	truth.want("+OK", "MSET", "a", "0", "b", "0", "c", "0", "d", "0")
	d := servers.first.get("db0")
	clients := []*cachingClient{{servers.tracking(0, "OPTIN"), map[string]string{}}, {servers.tracking(1, "OPTIN"), map[string]string{}}}
	for round := range 100 {
		var wg sync.WaitGroup
		pause := time.Duration(rng.IntN(300)) * time.Microsecond
		wg.Go(func() {
			time.Sleep(pause) // The pause only varies the order.
			for _, key := range keys {
				if err := d.Update(context.Background(), func(tx *db.Tx) error { _, err := tx.IncrBy([]byte(key), 1); return err }); err != nil {
					t.Error(err)
				}
			}
			if servers.mu.Lock(); round%10 == 9 {
				servers.conns[len(servers.conns)-1].Close()
			}
			servers.mu.Unlock()
		})
		clients[round%2].readAll(keys)
		clients[1-round%2].readAll(keys)
		wg.Wait()
		for _, c := range clients {
			for _, key := range keys {
				for want := truth.do("GET", key); c.cache[key] != "" && c.cache[key] != want; {
					if push := c.reply(false); !c.obey(push) { // This fails if none comes.
						t.Fatalf("unasked: %s", push)
					}
				}
			}
		}
	}
}
