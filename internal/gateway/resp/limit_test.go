package resp_test

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// startWithLimit serves a database whose commands may take so many bytes. It has a key of each type with n elements of a size.
func startWithLimit(t *testing.T, limit, n, size int) (c *client, value string) {
	d, err := db.OpenMemory(db.Options{MaxUnitBytes: limit})
	if err != nil {
		t.Fatal(err)
	}
	addr, s := start(t, resp.Options{})
	s.put("db0", d)
	c, value = dial(t, addr), strings.Repeat("x", size)
	c.want("+OK", "XGROUP", "CREATE", "x", "g", "0", "MKSTREAM")
	for i := range n {
		name := element(i)
		for _, a := range [][]string{{"HSET", "h", name, value}, {"RPUSH", "l", name + value}, {"SADD", "s", name + value},
			{"ZADD", "z", name, name + value}, {"XADD", "x", name, "f", value}} {
			c.send(a...)
		}
	}
	for range 5 * n {
		c.reply(false)
	}
	return c, value
}

// What needs more memory than a command may have gets OOM, changes nothing, and leaves the connection usable.
func TestLargeCommandsAreRefused(t *testing.T) {
	c, _ := startWithLimit(t, 512<<10, 200, 8<<10)
	state := func() string {
		return c.do("LLEN", "l") + c.do("SCARD", "s") + c.do("ZCARD", "z") + c.do("XPENDING", "x", "g") + c.do("DBSIZE")
	}
	before := state()
	refused := func(what, reply string) {
		t.Helper()
		if now := state(); !strings.Contains(reply, "-OOM the command needs more memory") || now != before {
			t.Fatalf("%s: %.60s, and %s became %s", what, reply, before, now)
		}
	}
	streamed := []string{"HGETALL h", "HVALS h", "LRANGE l 0 -1", "SMEMBERS s", "ZRANGE z 0 -1", "XRANGE x - +", "XREAD STREAMS x 0"}
	for _, command := range append([]string{"HRANDFIELD h 200 WITHVALUES", "SUNION s s",
		"SINTER s s", "SDIFF s none", "ZUNION 1 z", "SORT l ALPHA", "DUMP h", "DUMP x"}, streamed...) {
		a := strings.Fields(command)
		if !slices.Contains(streamed, command) {
			refused(command, c.do(a...))
		}
		c.do("MULTI")
		c.do(a...)
		c.do("PING")
		reply := c.do("EXEC")
		if refused("MULTI "+command, reply); !strings.HasSuffix(reply, " +PONG]") {
			t.Errorf("MULTI %s: %s", command, reply)
		}
	}
	for _, command := range []string{"LPOP l 200", "LMPOP 1 l LEFT COUNT 200", "SPOP s 200", "ZPOPMIN z 200", "ZREMRANGEBYRANK z 0 99",
		"XREADGROUP GROUP g c STREAMS x >", "SUNIONSTORE new s", "ZRANGESTORE new z 0 -1"} {
		a := strings.Fields(command)
		refused(command, c.do(a...))
		c.do("MULTI")
		c.do("SET", "new", "1")
		c.do(a...)
		refused("MULTI "+command, c.do("EXEC"))
		if a[0] != "XREADGROUP" { // Only its reply is large, and scripts have their own limit for that.
			refused("script "+command, c.do(append([]string{"EVAL", "redis.call('set', 'new', 1) redis.pcall(unpack(ARGV))", "0"}, a...)...))
		}
	}
	c.do("MULTI")
	for range 200 {
		c.do("LPOP", "l")
	}
	refused("single pops", c.do("EXEC"))
	c.want("+OK", "LTRIM", "l", "0", "0")
	large := strings.Repeat("y", 2<<20) // A single value is exempt.
	c.want(":1", "HSET", "one", "f", large)
	if c.do("HGETALL", "one") != "[f "+large+"]" {
		t.Error("a single value was refused")
	}
}

// A long transaction of commands that store their keys' values again is limited too.
func TestRewrittenValuesAreLimited(t *testing.T) {
	const n = 130
	c, value := startWithLimit(t, 512<<10, 0, 8<<10)
	for i := range n {
		c.want("+OK", "SET", element(i), value, "EX", "5000")
	}
	for _, command := range []string{"EXPIRE # 9", "PERSIST #", "RENAME # new#", "APPEND # x"} {
		c.do("MULTI")
		for i := range n {
			c.do(strings.Fields(strings.ReplaceAll(command, "#", element(i)))...)
		}
		if reply := c.do("EXEC"); !strings.HasPrefix(reply, "-OOM") {
			t.Fatalf("%s: %.60s", command, reply)
		}
		c.want(":8192", "STRLEN", element(0))
		c.want(":0", "EXPIRE", element(0), "4000", "GT")
		c.want(":0", "EXPIRE", element(0), "6000", "NX")
	}
	c.do("MULTI")
	for i := range n {
		c.do("HSET", "h", element(i), value)
	}
	if c.do("EXPIRE", "h", "5000"); strings.HasPrefix(c.do("EXEC"), "-") {
		t.Error("one EXPIRE has limited a whole transaction")
	}
}

// Replies of many chunks arrive whole, also where heads and other replies are put before their parts.
func TestRepliesInChunks(t *testing.T) {
	const n = 70
	c, value := startWithLimit(t, 0, n, 10_000)
	entries := "[" + strings.TrimSpace(repeated(n, "[#-0 [f "+value+"]] ")) + "]"
	list := "[" + strings.TrimSpace(repeated(n, "#"+value+" ")) + "]"
	rows := [][2]string{
		{"XRANGE x - +", entries},
		{"XREAD STREAMS x x x 0 $ 0", "[[x " + entries + "] [x " + entries + "]]"},
		{"XREADGROUP GROUP g c STREAMS x >", "[[x " + entries + "]]"},
		{"XAUTOCLAIM x g d 0 0", "[0-0 " + entries + " []]"},
		{"EVAL return(redis.call('lrange','l',0,-1)) 0", list},
		{"CLIENT REPLY SKIP\r\nSMEMBERS s\r\nMULTI", "+OK"},
		{"SMEMBERS s", "+QUEUED"},
		{"UNSUBSCRIBE a", "+QUEUED"},
		{"ZRANGE z 0 -1", "+QUEUED"},
		{"EXEC", "[" + list + " [unsubscribe a :0] " + list + "]"},
	}
	var requests string
	for _, row := range rows {
		if strings.HasPrefix(row[0], "EVAL") {
			requests += encode(strings.Fields(row[0])...)
		} else {
			requests += row[0] + "\r\n"
		}
	}
	if _, err := io.WriteString(c, requests); err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if have := c.reply(false); have != row[1] {
			t.Errorf("%s: %d bytes, want %d: %.60s", row[0], len(have), len(row[1]), have)
		}
	}
}

// A reply allocates its own size, and is not copied as it grows.
func TestRepliesAreNotCopied(t *testing.T) {
	if atoll.Invariants {
		tiertest.NotApplicable(t, "race builds allocate")
	}
	addr, _ := start(t, resp.Options{})
	c, value := dial(t, addr), strings.Repeat("x", 16<<10)
	c.want("+OK", "SET", "k", value)
	for _, n := range []int{200, 2000} {
		request, size := encode(append([]string{"MGET"}, slices.Repeat([]string{"k"}, n)...)...), n*len(value)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _ = io.WriteString(c, request) // The read fails too.
		if _, err := c.r.Discard(len(fmt.Sprintf("*%d\r\n", n)) + size + n*len("$16384\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		if bytes := int(after.TotalAlloc - before.TotalAlloc); bytes > size*5/4+4<<20 {
			t.Errorf("a reply of %d bytes allocated %d", size, bytes)
		}
	}
}

// A read that waits for memory holds none for the part of its reply that it has dropped.
func TestWaitingReadHoldsNoMemory(t *testing.T) {
	s := startLimited(t)
	dial(t, s.addr).want("+OK", "SET", "k", strings.Repeat("x", 16<<10))
	all, over := s.share.Claim(), s.share.Claim()
	all.Set(s.share.Limit() - 1<<20)
	over.Set(2 << 20)
	reader := s.begin("MGET" + strings.Repeat(" k", 200) + "\r\n")
	if held := s.share.Used() - all.Held() - over.Held(); held != 0 {
		t.Errorf("the waiting read holds %d bytes", held)
	}
	all.Release()
	over.Release()
	if n := strings.Count(reader.reply(false), "x"); n != 200*16<<10 {
		t.Errorf("the reply has %d bytes of values", n)
	}
}

// A transaction that is refused for memory publishes nothing.
func TestRefusedTransactionPublishesNothing(t *testing.T) {
	c, _ := startWithLimit(t, 512<<10, 100, 8<<10)
	subscriber := dial(t, c.RemoteAddr().String())
	subscriber.do("SUBSCRIBE", "news")
	for _, count := range []string{"100", "1"} {
		c.do("MULTI")
		c.do("PUBLISH", "news", count)
		c.do("LPOP", "l", count)
		if reply := c.do("EXEC"); strings.HasPrefix(reply, "-OOM") != (count == "100") || count == "1" && !strings.HasPrefix(reply, "[:1 ") {
			t.Fatalf("LPOP of %s: %.60s", count, reply)
		}
	}
	if have := subscriber.reply(false); have != "[message news 1]" {
		t.Errorf("the subscriber got %s", have)
	}
}

// The limit also holds for a command that had to wait, unless its reply is streamed.
func TestBlockedCommandsAreLimited(t *testing.T) {
	c, _ := startWithLimit(t, 512<<10, 100, 8<<10)
	c.want("+OK", "XGROUP", "CREATE", "new", "g", "0", "MKSTREAM")
	for _, row := range [][2]string{{"x", "XREADGROUP GROUP g c BLOCK 0 STREAMS new >"}, {"x", "XREAD BLOCK 0 STREAMS new 0"},
		{"l", "BLMPOP 0 1 new LEFT COUNT 100"}, {"z", "BZMPOP 0 1 new MIN COUNT 100"}} {
		waiter := dial(t, c.RemoteAddr().String())
		waiter.send(strings.Fields(row[1])...)
		limited{t: t}.until("the client waits", func() bool { return strings.Contains(c.do("INFO", "clients"), "blocked_clients:1") })
		c.want("+OK", "RENAME", row[0], "new")
		reply, streams := waiter.reply(false), strings.HasPrefix(row[1], "XREAD ")
		if streams && strings.Count(reply, "[f ") != 100 || !streams && !strings.HasPrefix(reply, "-OOM") {
			t.Fatalf("%s: %.60s", row[1], reply)
		}
		c.want("+OK", "RENAME", "new", row[0])
	}
	c.want(":100", "LLEN", "l")
	c.want(":100", "ZCARD", "z")
	if pending := c.do("XPENDING", "x", "g"); !strings.HasPrefix(pending, "[:0 ") {
		t.Errorf("pending entries: %s", pending)
	}
}
