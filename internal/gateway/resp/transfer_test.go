package resp_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func noise(n int) string {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n)}).Read(p)
	return string(p)
}

// Long values keep their place among other commands, and one that is refused leaves nothing
// to the next.
func TestLongValues(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	even, odd := noise(5<<20), noise(5<<20+77)
	steps := [][]string{
		{"+OK", "SET", "a", even, "EX", "1000"},
		{even, "GET", "a"},
		{"(nil)", "SET", "a", odd, "NX"},
		{"+OK", "SET", "b", "short"},
		{"short", "GET", "b"},
		{"-ERR syntax error", "SET", "a", odd, "SOON"},
		{even, "SET", "a", odd, "GET", "KEEPTTL"},
		{":1", "PERSIST", "a"},
		{odd[3 : len(odd)-1], "GETRANGE", "a", "3", "-2"},
		{"+OK", "MULTI"},
		{"+QUEUED", "GET", "a"},
		{"+QUEUED", "SET", "a", even},
		{"[" + odd + " +OK]", "EXEC"},
		{even, "GET", "a"},
	}
	go func() { // what is missing is missed below
		for _, s := range steps {
			io.WriteString(c, encode(s[1:]...))
		}
		c.Conn.(*net.TCPConn).CloseWrite()
	}()
	for i, s := range steps {
		if have := c.reply(false); have != s[0] {
			t.Fatalf("step %d: %d bytes, %.40q", i, len(have), have)
		}
	}
}

// beginSet sends all but the end of a long SET, and returns that when the database has a part.
func beginSet(t *testing.T, c *client, d *db.DB, value string) string {
	seq := func() uint64 {
		tx := d.Enter()
		defer tx.Leave()
		return tx.Seq()
	}
	before, all := seq(), encode("SET", "a", value)
	io.WriteString(c, all[:len(all)-100])
	for end := time.Now().Add(20 * time.Second); seq() == before; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the database gets nothing before the request is complete")
		}
	}
	return all[len(all)-100:]
}

// A long value is set at one moment, wholly or not at all.
func TestLongSet(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c, other := dial(t, addr), dial(t, addr)
	value := noise(6 << 20)
	other.want("+OK", "SET", "a", "old")
	end := beginSet(t, c, s.get("db0"), value)
	other.want("old", "GET", "a")
	io.WriteString(c, end)
	if c.reply(false) != "+OK" || other.do("GET", "a") != value {
		t.Error("the value was not set")
	}
	end = beginSet(t, c, s.get("db0"), value)
	if err := s.get("db0").Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	io.WriteString(c, end)
	if have := c.reply(false); !strings.HasPrefix(have, "-TRYAGAIN") {
		t.Errorf("after the database was closed: %s", have)
	}
	c.want(":0", "EXISTS", "a")
}

// Slow readers of a long value take little memory, get it as it was, and are not waited for
// for ever.
func TestLongGet(t *testing.T) {
	addr, s := start(t, resp.Options{})
	const size = 64 << 20
	c := dial(t, addr)
	c.want(fmt.Sprint(":", size), "SETRANGE", "a", fmt.Sprint(size-3), "old")
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	slow, stalled := dial(t, addr), dial(t, addr)
	for _, r := range []*client{slow, stalled} {
		r.send("GET", "a")
		r.SetDeadline(time.Now().Add(time.Minute))
		if _, err := r.r.Peek(100); err != nil {
			t.Fatal(err)
		}
	}
	if more := heap() - before; more > size {
		t.Errorf("two readers take %d MiB", more>>20)
	}
	c.want(fmt.Sprint(":", size), "SETRANGE", "a", fmt.Sprint(size-3), "new")
	if have := slow.reply(false); len(have) != size || !strings.HasSuffix(have, "old") {
		t.Errorf("%d other bytes", len(have))
	}
	s.server.Idle()
	if n, err := io.Copy(io.Discard, stalled.r); n >= size || err != nil {
		t.Errorf("a reader that has stalled got %d bytes: %v", n, err)
	}
	slow.want("+PONG", "PING")
}
