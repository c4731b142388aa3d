package resp_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// limited is a server whose memory a test can take away.
type limited struct {
	t      *testing.T
	addr   string
	server *resp.Server
	share  *budget.Share
}

func startLimited(t *testing.T) limited {
	pool := budget.New(budget.MinMemory)
	addr, s := start(t, resp.Options{Memory: pool})
	return limited{t, addr, s.server, pool.Share(budget.Redis)}
}

// fill takes all of the share until free is called.
func (s limited) fill() (free func()) {
	s.until("memory is given back", func() bool { return s.share.Used() == 0 })
	all, over := s.share.Claim(), s.share.Claim()
	all.Set(s.share.Limit())
	over.Set(1)
	return func() { all.Release(); over.Release() }
}

func (s limited) until(what string, ok func() bool) {
	s.t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); <-time.After(time.Millisecond) {
		if time.Now().After(end) {
			s.t.Fatalf("never: %s", what)
		}
	}
}

// begin sends requests of a new client, and returns when that waits for memory.
func (s limited) begin(requests string) *client {
	s.t.Helper()
	c, before := dial(s.t, s.addr), s.share.Waiting()
	go io.WriteString(c, requests)
	s.until("the request waits", func() bool { return s.share.Waiting() > before })
	return c
}

// Large requests and replies wait for memory, in their order, while small ones go on.
func TestWaitForMemory(t *testing.T) {
	s, large := startLimited(t), strings.Repeat("x", 1<<20)
	c := dial(t, s.addr)
	c.do("HSET", "h", "f", large)
	want, one, two := c.do("HGET", "h", "f"), c.do("INCR", "m"), c.do("INCR", "m")
	free := s.fill()
	reader := s.begin(encode("INCR", "n") + encode("HGET", "h", "f") + encode("INCR", "n"))
	writer := s.begin(encode("HSET", "h", "g", large))
	c.want(one, "HLEN", "h")
	free()
	if a, b, c := reader.reply(false), reader.reply(false), reader.reply(false); a != one || b != want || c != two {
		t.Errorf("the reader got %s, %d bytes, %s", a, len(b), c)
	}
	if have := writer.reply(false); have != one {
		t.Errorf("the writer got %s", have)
	}
	s.fill()
}

func TestRefusedForMemory(t *testing.T) {
	s, large := startLimited(t), strings.Repeat("x", 1<<20)
	c := dial(t, s.addr)
	one := c.do("RPUSH", "l", large)
	s.fill()
	reader := s.begin(encode("LINDEX", "l", "0"))
	writer := s.begin(encode("RPUSH", "l", large))
	s.server.EndWaits()
	for _, c := range []*client{reader, writer} {
		if have := c.reply(false); !strings.Contains(have, "OOM") {
			t.Errorf("got %.50s", have)
		}
	}
	if _, err := writer.r.ReadByte(); err != io.EOF {
		t.Errorf("after a request that was read in part: %v", err)
	}
	reader.want(one, "LLEN", "l")
	if have := c.do("LPOP", "l"); len(have) < len(large) {
		t.Errorf("a command that cannot be repeated got %.50s", have)
	}
}

// A client that sends half a request loses its connection when others wait for its memory.
func TestStalledClientIsDisconnected(t *testing.T) {
	tiertest.Standard(t)
	s := startLimited(t)
	request := encode("HSET", "h", "f", strings.Repeat("x", int(s.share.Limit()/2)))
	if _, err := io.WriteString(dial(t, s.addr), request[:len(request)-10]); err != nil {
		t.Fatal(err)
	}
	s.until("it is read", func() bool { return s.share.Used() > s.share.Limit() })
	c := s.begin(request)
	s.until("the stalled client is gone", func() bool { s.server.Pressure(s.share); return s.share.Waiting() == 0 })
	if have := c.reply(false); have != c.do("HLEN", "h") {
		t.Errorf("got %.50s", have)
	}
}

// Slow readers of replies that could not wait hold up data commands only, and not for long.
func TestSlowReadersAreDisconnected(t *testing.T) {
	tiertest.Standard(t)
	s := startLimited(t)
	c, value := dial(t, s.addr), strings.Repeat("x", 1<<20)
	c.want("+OK", "SET", "k", value)
	const sent = 8 // The sockets take at most so many MiB of a reply, which are then freed.
	n := int(2*s.share.Ceiling()>>20) + 1 + sent
	var readers []*client
	for i, gets := range []int{n + sent, n} {
		r := dial(t, s.addr)
		if _, err := io.WriteString(r, encode("MULTI")+strings.Repeat(encode("GET", "k"), gets)+encode("EXEC")); err != nil {
			t.Fatal(err)
		}
		s.until("the reply is counted", func() bool { return s.share.Used() > int64((i+1)*(n-sent)+i*sent+1)<<20 })
		s.until("the transaction has ended", func() bool { return s.server.PausedJobs() == 0 })
		readers = append(readers, r)
	}
	waiter := s.begin(encode("PING") + encode("EXISTS", "k") + encode("PING"))
	c.want("+PONG", "PING")
	if have := waiter.reply(false); have != "+PONG" || s.share.Waiting() != 1 {
		t.Fatalf("before the data command: %s, and %d wait", have, s.share.Waiting())
	}
	s.until("a reader is gone", func() bool {
		s.server.Pressure(s.share)
		s.server.Progress()
		return s.share.Waiting() == 0
	})
	if a, b := waiter.reply(false), waiter.reply(false); a != ":1" || b != "+PONG" {
		t.Errorf("the waiting client got %s, %s", a, b)
	}
	for range 1 + n {
		readers[1].reply(false)
	}
	if have := readers[1].reply(false); len(have) < n<<20 {
		t.Errorf("the reader of the smaller reply got %.50s", have)
	}
}

// A message reaches all subscribers that read it, even if its copies overrun the share.
func TestLargeMessageReachesAll(t *testing.T) {
	s, message := startLimited(t), strings.Repeat("x", 8<<20)
	var subscribers []*client
	for range 6 {
		c := dial(t, s.addr)
		c.do("SUBSCRIBE", "news")
		subscribers = append(subscribers, c)
	}
	c := dial(t, s.addr)
	c.want(":6", "PUBLISH", "news", message)
	s.server.Progress() // This returns after the round that sends the message.
	for i, c := range subscribers {
		if have := c.reply(false); have != "[message news "+message+"]" {
			t.Errorf("subscriber %d got %.50s", i, have)
		}
	}
}
