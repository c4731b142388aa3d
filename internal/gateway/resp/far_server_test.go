package resp_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// startForwarding starts a server that has the databases open, and one that forwards to it.
func startForwarding(t *testing.T) (owner string, forwarder limited) {
	web := httptest.NewTLSServer(nil) // which makes a certificate
	conf := &tls.Config{Certificates: web.TLS.Certificates, SessionTicketsDisabled: true}
	web.Close()
	members, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	owner, _ = start(t, resp.Options{}, tls.NewListener(members, conf))
	there := &resp.Elsewhere{Server: "primary", Connect: func(ctx context.Context) (net.Conn, error) {
		d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // this test is not of TLS
		return d.DialContext(ctx, "tcp", members.Addr().String())
	}}
	pool := budget.New(budget.MinMemory)
	addr, s := start(t, resp.Options{Memory: pool, Open: func(context.Context, string, string, bool) (resp.Database, error) {
		return resp.Database{}, there
	}})
	return owner, limited{t, addr, s.server, pool.Share(budget.Redis)}
}

// Two servers, of which one has the database open. A client of the other that leaves while
// it waits takes nothing from the queue, and many commands at once, one of them long, are
// answered in order.
func TestElsewhere(t *testing.T) {
	tiertest.Standard(t)
	owner, s := startForwarding(t)
	near, far, gone := dial(t, owner), dial(t, s.addr), dial(t, s.addr)
	waiting := func(n int) {
		t.Helper()
		end := time.Now().Add(20 * time.Second)
		for !strings.Contains(near.do("INFO", "clients"), fmt.Sprintf("blocked_clients:%d\r", n)) {
			if time.Now().After(end) {
				t.Fatalf("not %d clients that wait", n)
			}
			time.Sleep(time.Millisecond)
		}
	}
	gone.send("BLPOP", "queue", "0")
	waiting(1)
	gone.Close()
	waiting(0)
	far.want(":1", "RPUSH", "queue", "job")
	near.want(":1", "LLEN", "queue")

	long := strings.Repeat("long ", 1<<20)
	var all strings.Builder
	for i := range 1000 {
		all.WriteString(encode("INCR", "n"))
		if i == 500 {
			all.WriteString(encode("SET", "text", long))
		}
	}
	all.WriteString(encode("GET", "text") + encode("PING") + encode("GET", "n"))
	go func() { _, _ = far.Write([]byte(all.String())) }() // what is missing is missed below
	for i := range 1000 {
		if got := far.reply(false); got != fmt.Sprint(":", i+1) {
			t.Fatalf("reply %d: %.40s", i, got)
		}
		if i == 500 && far.reply(false) != "+OK" {
			t.Fatal("a long value was not taken")
		}
	}
	if far.reply(false) != long || far.reply(false) != "+PONG" || far.reply(false) != "1000" {
		t.Error("the last replies are wrong")
	}
	far.want("+OK", "FLUSHALL")
	near.want("(nil)", "GET", "n")
}

// An idle session keeps no buffer of a large request, which no claim would count.
func TestForwardedRequestIsFreed(t *testing.T) {
	_, s := startForwarding(t)
	dial(t, s.addr).want(":1", "RPUSH", "l", strings.Repeat("x", 1<<20))
	if n := s.server.RequestBuffers(); n >= 1<<20 {
		t.Errorf("%d bytes are kept", n)
	}
}

// A forwarded command that blocks holds neither the memory nor the reply of the one before it.
func TestForwardedBlockingHoldsNoMemory(t *testing.T) {
	owner, s := startForwarding(t)
	near, c := dial(t, owner), dial(t, s.addr)
	c.want(":0", "LLEN", "jobs")
	requests := encode("RPUSH", "jobs", strings.Repeat("x", 1<<20)) + encode("BLPOP", "done", "0") + encode("PING")
	if _, err := c.Write([]byte(requests)); err != nil {
		t.Fatal(err)
	}
	s.until("it blocks", func() bool { return strings.Contains(near.do("INFO", "clients"), "blocked_clients:1\r") })
	if claimed, kept := s.share.Used(), s.server.RequestBuffers(); claimed != 0 || kept >= 1<<20 {
		t.Fatalf("%d bytes are claimed and %d kept", claimed, kept)
	}
	if have := c.reply(false); have != ":1" {
		t.Errorf("RPUSH: %s", have)
	}
	near.want(":1", "RPUSH", "done", "yes")
	if a, b := c.reply(false), c.reply(false); a != "[done yes]" || b != "+PONG" {
		t.Errorf("got %s, %s", a, b)
	}
}

// Replies to a forwarded pipeline are fetched no faster than the client takes them.
func TestForwardedRepliesComeInParts(t *testing.T) {
	tiertest.Standard(t)
	const gets = 32
	_, s := startForwarding(t)
	c, value := dial(t, s.addr), strings.Repeat("x", 1<<20)
	if err := c.Conn.(*net.TCPConn).SetReadBuffer(1 << 20); err != nil { // or the kernel may grow it to hold all replies
		t.Fatal(err)
	}
	c.want("+OK", "SET", "k", value)
	s.until("memory is given back", func() bool { return s.share.Used() == 0 })
	requests := []byte(strings.Repeat(encode("GET", "k")+encode("INCR", "n"), gets) + encode("PING"))
	if _, err := c.Write(requests); err != nil {
		t.Fatal(err)
	}
	var held int64
	s.until("replies wait", func() bool { held = s.share.Used(); return held > 0 })
	if held > 3<<20 {
		t.Errorf("%d bytes of replies were fetched at once", held)
	}
	for i := range gets {
		if a, b := c.reply(false), c.reply(false); a != value || b != fmt.Sprint(":", i+1) {
			t.Fatalf("pair %d: %.20s, %.20s", i, a, b)
		}
	}
	if have := c.reply(false); have != "+PONG" {
		t.Errorf("the last reply is %.20s", have)
	}

	if _, err := c.Write(requests); err != nil {
		t.Fatal(err)
	}
	s.until("replies wait again", func() bool { return s.share.Used() > 0 })
	c.Close()
	s.until("a client that left holds nothing", func() bool { return s.share.Used() == 0 })
}
