package resp_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// Each read that can stream answers as it does in a transaction without a limit, where nothing is streamed.
func TestStreamedRepliesAreWhole(t *testing.T) {
	const n, size = 80, 8 << 10
	plain, value := startWithLimit(t, 0, n, size)
	c, _ := startWithLimit(t, 300<<10, n, size)
	for _, x := range []*client{plain, c} {
		x.want("+OK", "XGROUP", "CREATE", "x", "long", "0")
		for i := range n {
			x.want("+OK", "SET", "k"+element(i)+value, value)
			x.do("HSET", "names", element(i)+value, "v")
		}
		x.do("HPEXPIRE", "h", "0", "FIELDS", "1", element(1))
	}
	for _, protocol := range []string{"2", "3"} {
		plain.do("HELLO", protocol)
		c.do("HELLO", protocol)
		for _, command := range []string{"HGETALL h", "HVALS h", "HKEYS names", "HMGET h" + repeated(n, " #"), "MGET none" + repeated(n, " k#"+value),
			"KEYS k*", "SMEMBERS s", "LRANGE l 1 -2", "ZRANGE z 1 -2 WITHSCORES", "ZREVRANGE z 0 -1", "ZRANGEBYSCORE z -inf +inf LIMIT 3 70",
			"ZREVRANGEBYSCORE z +inf -inf WITHSCORES", "ZRANGEBYLEX z - +", "ZREVRANGEBYLEX z + -", "XRANGE x - +", "XREVRANGE x + - COUNT 70",
			"XREAD STREAMS none x x x 0 0 $ 0", "XREAD BLOCK 0 STREAMS x 0", "XINFO STREAM x FULL COUNT 0"} {
			want := plain.exec(command)
			_, _ = io.WriteString(c, encode("ECHO", "before")+encode(strings.Fields(command)...)+encode("ECHO", "after"))
			c.hears("before")
			if have := "[" + c.reply(false) + "]"; have != want || len(have) < 500<<10 {
				t.Errorf("%.30s in RESP%s: %d bytes, want %d: %.60s", command, protocol, len(have), len(want), have)
			}
			c.hears("after")
		}
	}
}

// stalledReply is the number of values of 256 KiB in a reply that no sockets can hold.
const stalledReply = 160

// beginLargeReply sends a read of 40 MiB and a PING, and returns when the reply has begun.
func beginLargeReply(t *testing.T, c *client) (value string) {
	value = strings.Repeat("x", 256<<10)
	c.want("+OK", "SET", "k", value)
	_, _ = io.WriteString(c, encode(append([]string{"MGET"}, slices.Repeat([]string{"k"}, stalledReply)...)...)+encode("PING"))
	if line, err := c.r.ReadString('\n'); line != "*160\r\n" {
		t.Fatalf("the reply begins with %q: %v", line, err)
	}
	return value
}

// A large reply takes little memory at the primary and at a gateway. It has the state at its start, and an invalidation follows it.
func TestStreamedReplyIsBounded(t *testing.T) {
	cluster := startCluster(t, 2)
	writer := cluster.dial(0, "alice")
	for _, row := range []struct {
		server int
		tracks bool
	}{{0, true}, {1, false}, {1, true}} {
		c := cluster.dial(row.server, "alice")
		if row.tracks {
			c.do("HELLO", "3")
			c.want("+OK", "CLIENT", "TRACKING", "ON")
		}
		value := beginLargeReply(t, c)
		writer.want("+OK", "SET", "k", "later")
		for i := range stalledReply {
			for _, s := range cluster.servers[:row.server+1] {
				if streams, buffered := s.Streams(); i == 0 && streams != 1 || buffered > 2<<20 {
					t.Fatalf("%+v: %d streams, and %d bytes in memory", row, streams, buffered)
				}
			}
			if c.reply(false) != value {
				t.Fatalf("%+v: value %d differs", row, i)
			}
		}
		next := []string{c.reply(false)}
		if row.tracks {
			next = append(next, c.reply(false))
		}
		if !slices.Contains(next, "+PONG") || row.tracks && !slices.Contains(next, "[invalidate [k]]") {
			t.Errorf("%+v: %q follows", row, next)
		}
	}
}

// wantCut reads on, and fails if the connection does not end within the reply.
func wantCut(t *testing.T, c *client) {
	t.Helper()
	if n, _ := io.Copy(io.Discard, io.LimitReader(c.r, stalledReply<<18)); n == stalledReply<<18 {
		t.Error("the reply has gone on")
	}
}

// A stream counts in the budget. Its client loses the connection if it stalls, or if the database closes.
func TestStreamsEnd(t *testing.T) {
	s := startLimited(t)
	c := dial(t, s.addr)
	if beginLargeReply(t, c); s.share.Used() < 4<<20 {
		t.Errorf("a stream claims %d bytes", s.share.Used())
	}
	s.server.Idle()
	wantCut(t, c)
	s.until("memory is given back", func() bool { return s.share.Used() == 0 })

	addr, shelf := start(t, resp.Options{})
	c = dial(t, addr)
	beginLargeReply(t, c)
	if err := shelf.get("db0").Close(t.Context()); err != nil {
		t.Error(err)
	}
	wantCut(t, c)
}

// A gateway does not repeat a read of whose reply it has sent a part.
func TestLinkBreaksDuringAReply(t *testing.T) {
	cluster := startCluster(t, 2)
	c := cluster.dial(1, "alice")
	beginLargeReply(t, c)
	cluster.cut()
	wantCut(t, c)
}

// A server that stops finishes a reply that it has begun.
func TestStopFinishesAStream(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	value := beginLargeReply(t, c)
	s.server.StopPatiently()
	closed := make(chan error)
	go func() { closed <- s.server.Close() }()
	for i := range stalledReply {
		if c.reply(false) != value {
			t.Fatalf("value %d differs", i)
		}
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

// Forwarded replies that wait for a slow client are not overwritten by later input.
func TestForwardedRepliesWaitIntact(t *testing.T) {
	cluster := startCluster(t, 2)
	c, values := cluster.dial(1, "alice"), []string{strings.Repeat("a", 12<<10), strings.Repeat("b", 12<<10)}
	c.want("+OK", "MSET", "a", values[0], "b", values[1])
	const rounds = 600 // The sockets cannot hold these replies.
	go io.WriteString(c, strings.Repeat("GET a\r\nPING\r\nGET b\r\nPING\r\n", rounds))
	awaitCondition(t, "replies to wait", func() bool { _, buffered := cluster.servers[1].Streams(); return buffered > 600<<10 })
	for i := range 2 * rounds {
		if have := c.reply(false); have != values[i%2] {
			t.Fatalf("reply %d: %.20s", i, have)
		}
		c.hears("+PONG")
	}
}
