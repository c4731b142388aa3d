package resp

import (
	"log/slog"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// narrowSocket is a Poller whose only socket takes so many more bytes.
type narrowSocket struct {
	Poller
	space int
	taken string
}

func (p *narrowSocket) Write(_ int, data []byte) (int, syscall.Errno) {
	n := min(len(data), p.space)
	if n == 0 {
		return -1, syscall.EAGAIN
	}
	p.space, p.taken = p.space-n, p.taken+string(data[:n])
	return n, 0
}

func (p *narrowSocket) CloseSocket(int) { p.taken += "<closed>" }
func (p *narrowSocket) CloseWrite(int)  { p.taken += "<shut down>" }
func (*narrowSocket) Wake()             {}
func (*narrowSocket) ClearWake()        {}

// loopWithLateThread returns a loop whose thread runs only when the test takes it from loop.reads.
func loopWithLateThread(p Poller) *loop {
	s := &Server{hubs: map[string]*hub{}, log: slog.New(slog.DiscardHandler)}
	l := &loop{s: s, poller: p, round: &round{}, reads: make(chan func(), 1)}
	l.threads.Threads = Threads{Count: 1, Eager: true}
	return l
}

// Output leaves once and in order, whether the thread comes before or after the loop's next use of the socket, and
// however much its write takes.
func TestWriteBehindKeepsOrder(t *testing.T) {
	const first, second = "+first\r\n", "+second\r\n"
	for name, test := range map[string]struct {
		next func(*conn)
		want string
	}{
		"nothing": {func(*conn) {}, first},
		"flush":   {func(c *conn) { c.status("second"); c.flush() }, first + second},
		"close":   {(*conn).close, first + "<closed>"},
		"durable": {func(c *conn) { c.status("second"); c.owedFrom = c.end(); c.sendDurable() }, first + second},
		"waiting": {func(c *conn) { c.join(); c.status("second") }, first},
		"sync":    {func(c *conn) { _, _ = c.writeTransport(c.copyUnsent()); c.close() }, first + "<closed>"},
	} {
		for _, space := range []int{-1, 0, 3, len(first)} { // With -1 the thread comes last.
			if (name == "close" || name == "waiting") && space >= 0 && space < len(first) {
				continue // As with a full socket, the rest is lost or waits for the round.
			}
			socket := &narrowSocket{space: space}
			l := loopWithLateThread(socket)
			c := &conn{l: l, out: []byte(first)}
			l.flushAll([]*conn{c})
			thread := <-l.reads
			if space >= 0 {
				thread()
			}
			socket.space = 100
			if test.next(c); space < 0 {
				thread()
			}
			if l.runPosted(); socket.taken != test.want {
				t.Errorf("%s after a write of %d bytes: the client gets %q, want %q", name, space, socket.taken, test.want)
			}
		}
	}
}

// A client that got the invalidation first would keep the stale value.
func TestRedirectedInvalidationFollowsReply(t *testing.T) {
	const reply, invalidation = "+value\r\n", "+invalidate\r\n"
	socket := &narrowSocket{space: 100}
	l := loopWithLateThread(socket)
	target := &conn{l: l, out: []byte(invalidation)}
	l.flushAll([]*conn{{l: l, out: []byte(reply), tracker: &tracker{trackingOptions: trackingOptions{target: target}}}})
	if target.flush(); socket.taken != reply+invalidation {
		t.Errorf("the client's two connections get %q", socket.taken)
	}
}

// An event's own write can close a connection, before ready handles the event.
func TestClosedSocketIsNotShutDown(t *testing.T) {
	socket := &narrowSocket{}
	c := &conn{l: loopWithLateThread(socket), out: []byte("-OOM\r\n"), mem: memory{discard: true}}
	c.close()
	if c.ready(unix.EPOLLIN | unix.EPOLLOUT); socket.taken != "<closed>" {
		t.Errorf("the socket gets %q", socket.taken)
	}
}
