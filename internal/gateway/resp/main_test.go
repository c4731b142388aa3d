package resp_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sort"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shelf has databases in memory by name.
type shelf struct {
	t      testing.TB
	split  bool
	server *resp.Server
	mu     sync.Mutex
	dbs    map[string]*db.DB
	held   int
}

func (s *shelf) open(_ context.Context, user, name string, create bool) (resp.Database, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.dbs[name]
	if d == nil || d.Err() != nil {
		if !create {
			return resp.Database{}, atoll.ErrNotExist
		}
		var err error
		if d, err = db.OpenMemory(db.Options{Split: s.split, MaxPointDeletes: 2}); err != nil {
			return resp.Database{}, err
		}
		s.dbs[name] = d
	}
	s.held++
	leave := func() { s.mu.Lock(); s.held--; s.mu.Unlock() }
	return resp.Database{DB: d, Writer: user != "guest", Leave: leave}, nil
}

// get returns a database that is there, and put lays one there.
func (s *shelf) get(name string) *db.DB {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dbs[name]
}

func (s *shelf) put(name string, d *db.DB) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dbs[name] = d
}

// start serves a shelf on loopback, and to other servers on peers, until the test ends, which then
// checks that all databases are consistent and were given back.
func start(t testing.TB, o resp.Options, peers ...net.Listener) (addr string, s *shelf) {
	t.Helper()
	s = &shelf{t: t, dbs: make(map[string]*db.DB)}
	if o.Open == nil {
		o.Open = s.open
	}
	if o.Swap == nil {
		o.Swap = s.swapper(o)
	}
	o.ConfirmTimeout, o.InfoTimeout, o.ScrapeTimeout = time.Minute, 2*time.Minute, time.Minute // The machine may be slow.
	if o.Threads == (resp.Threads{}) {
		o.Threads = threadsOf(t)
	}
	srv, err := resp.New(o)
	s.server = srv
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1+len(peers))
	go func() { done <- srv.Serve(ln) }()
	for _, ln := range peers {
		go func() { done <- srv.ServePeers(ln) }()
	}
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Error(err)
		}
		for range cap(done) {
			if err := <-done; err != nil && !errors.Is(err, atoll.ErrClosed) { // Close may come before Serve
				t.Error(err)
			}
		}
		for _, ln := range append([]net.Listener{ln}, peers...) {
			ln.Close()
		}
		s.close()
	})
	return ln.Addr().String(), s
}

// close looks whether all databases were given back and are consistent.
func (s *shelf) close() {
	if s.held != 0 {
		s.t.Errorf("%d databases were not given back", s.held)
	}
	for name, d := range s.dbs {
		if d.Err() != nil {
			continue
		}
		if err := d.Check(context.Background()); err != nil {
			s.t.Errorf("%s: %v", name, err)
		}
		if err := d.Close(context.Background()); err != nil {
			s.t.Errorf("%s: %v", name, err)
		}
	}
}

// client speaks the protocol plainly.
type client struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return newClient(t, c)
}

func newClient(t testing.TB, c net.Conn) *client {
	t.Cleanup(func() { c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

func encode(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

func (c *client) send(args ...string) {
	c.t.Helper()
	if _, err := io.WriteString(c, encode(args...)); err != nil {
		c.t.Fatal(err)
	}
}

// reply reads one reply and returns it as it came, nested ones in brackets; the
// elements of sets and maps are sorted when asked for.
func (c *client) reply(sorted bool) string {
	c.t.Helper()
	c.SetReadDeadline(time.Now().Add(2 * time.Minute))
	s, err := read(c.r, sorted)
	if err != nil {
		c.t.Fatalf("read a reply: %v", err)
	}
	return s
}

func read(r *bufio.Reader, sorted bool) (string, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return "", err
	}
	line = strings.TrimSuffix(line, "\r\n")
	switch line[0] {
	case '$', '=':
		n, err := strconv.Atoi(line[1:])
		if err != nil || n < 0 {
			return "(nil)", err
		}
		p := make([]byte, n+2)
		if _, err := io.ReadFull(r, p); err != nil {
			return "", err
		}
		return string(p[:n]), nil
	case '*', '~', '>', '%':
		n, err := strconv.Atoi(line[1:])
		if err != nil || n < 0 {
			return "(nil)", err
		}
		if line[0] == '%' {
			n *= 2
		}
		parts := make([]string, n)
		for i := range parts {
			if parts[i], err = read(r, sorted); err != nil {
				return "", err
			}
		}
		if sorted {
			sort.Strings(parts)
		}
		return "[" + strings.Join(parts, " ") + "]", nil
	case '_':
		return "(nil)", nil
	}
	return line, nil
}

// do sends a command and returns the reply.
func (c *client) do(args ...string) string {
	c.t.Helper()
	c.send(args...)
	return c.reply(false)
}

// want fails the test if the reply to a command is another.
func (c *client) want(reply string, args ...string) {
	c.t.Helper()
	if have := c.do(args...); have != reply {
		c.t.Errorf("%q: %s, want %s", args, have, reply)
	}
}
