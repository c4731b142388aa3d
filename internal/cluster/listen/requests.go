package listen

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

// A running HTTP request has buffers that no share counts, in this process and in the kernel. So the HTTP listeners of
// a server together run only as many as its memory allows.

const (
	// For each running request maxWaiting small ones may wait.
	maxWaiting = 2
	// A request with more than smallBody fills its socket's buffer, so it waits in a queue of its own, which is a
	// quarter as long. That leaves an eighth of a port's connections for control calls.
	smallBody = 16 << 10
	// drainTime is how long the body of a refused request is discarded. Closing with unread data could destroy the reply.
	drainTime = time.Second
	// A request makes progress whenever its connection has moved another progressBytes.
	progressBytes = 64 << 10
	// maxWrite is the size of the pieces in which a reply is written, so that a slow client is seen to make progress.
	maxWrite = 256 << 10
)

type httpConnKey struct{}

// LimitRequests returns a handler for the listener's http.Server. When too many requests run, further ones wait for
// up to budget.MaxWait, or get status 503. The limit does not apply to other servers, to requests that switch protocols,
// or to those for which exempt is true.
func (l *Listener) LimitRequests(next http.Handler, exempt func(*http.Request) bool) http.Handler {
	s := l.set
	if l.limit == nil || s.running == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := r.Context().Value(httpConnKey{}).(*httpConn)
		switches := l.switchesProtocol(r)
		if c != nil && !c.ofServer && switches && l.limit.onlyReserveLeft() {
			l.refuseRequest(w, r, "the server has no memory for more WebSockets and mounts; close some, or raise --memory")
			return
		}
		if c == nil || c.ofServer || switches || exempt(r) {
			next.ServeHTTP(w, r)
			return
		}
		if !s.beginRequest(c, r) {
			l.refuseRequest(w, r, fmt.Sprintf("the server runs %d requests, and has no memory for more; retry, or raise --memory", cap(s.running)))
			return
		}
		defer func() { <-s.running }()
		defer s.o.Memory.CountHelper(budget.SocketBytes)()
		c.requests.Add(1)
		defer c.requests.Add(-1)
		if len(s.running) > cap(s.running)/16 { // A few connections may keep the kernel's larger buffers.
			c.limitUnsent.Do(func() { host.LimitUnsent(c) })
		}
		next.ServeHTTP(w, r)
	})
}

// switchesProtocol reports whether a request asks for a protocol that the port has. Some clients offer others, such as
// h2c or TLS, with every request.
func (l *Listener) switchesProtocol(r *http.Request) bool {
	upgrade := r.Header.Get("Upgrade")
	return l.transport != S3 && (strings.EqualFold(upgrade, "websocket") || strings.HasPrefix(upgrade, "atoll-"))
}

// onlyReserveLeft reports whether connections that cannot be evicted have filled the port up to its reserve.
func (l *limiter) onlyReserveLeft() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reserve > 0 && l.mu.open-l.mu.evictable.Len() >= l.max-l.reserve
}

// noteMoved counts n bytes of a running request. Progress makes its connection the last to be evicted.
func (c *httpConn) noteMoved(n int) {
	if c.requests.Load() == 0 || c.moved.Add(int64(n))%progressBytes >= int64(n) {
		return
	}
	l := c.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.listed != nil {
		l.mu.evictable.MoveToBack(c.listed)
		c.listedAt = time.Now()
	}
}

// beginRequest reports whether a request may run, and then counts it.
func (s *Set) beginRequest(c *httpConn, r *http.Request) bool {
	select {
	case s.running <- struct{}{}:
		return true
	default:
	}
	replaces, large := s.evictStranger(), r.ContentLength < 0 || r.ContentLength > smallBody
	waiting, places := &s.waiting, maxWaiting*cap(s.running)
	if large {
		waiting, places = &s.waitingLarge, places/4
	}
	defer waiting.Add(-1)
	if int(waiting.Add(1)) > places && !replaces {
		return false
	}
	if large {
		defer s.o.Memory.CountHelper(budget.SocketBytes)()
	}
	c.limit.update(c, func() { c.waiting++ }) // The request has had no chance to log in, so it must not be evicted.
	defer c.limit.update(c, func() { c.waiting-- })
	timeout := time.NewTimer(budget.MaxWait)
	defer timeout.Stop()
	select {
	case s.running <- struct{}{}:
		return true
	case <-timeout.C:
	case <-r.Context().Done():
	}
	return false
}

// evictStranger closes a connection whose request has stalled without a login, and reports whether there was one.
// Otherwise strangers could keep users out.
func (s *Set) evictStranger() bool {
	s.mu.Lock()
	all := s.mu.public
	s.mu.Unlock()
	for _, l := range all {
		if c := l.limit.takeStranger(time.Now().Add(-s.strangerTime)); c != nil {
			_ = c.Conn.Close() // The reader notices the close.
			return true
		}
	}
	return false
}

// takeStranger stops counting a connection that has been busy without a login or progress since before a time, and
// returns it. The limiter may be nil.
func (l *limiter) takeStranger(before time.Time) *httpConn {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for e := l.mu.evictable.Front(); e != nil; e = e.Next() {
		c := e.Value.(*httpConn)
		if c.listedAt.After(before) {
			break
		}
		if c.requests.Load() > 0 {
			l.remove(c)
			return c
		}
	}
	return nil
}

func (l *Listener) refuseRequest(w http.ResponseWriter, r *http.Request, message string) {
	contentType, body := l.unavailable(message)
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Content-Length", fmt.Sprint(len(body)))
	h.Set("Retry-After", "1")
	if r.ProtoMajor == 1 {
		h.Set("Connection", "close")
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = io.WriteString(w, body) // Flush reports any error.
	control := http.NewResponseController(w)
	if control.Flush() == nil && control.SetReadDeadline(time.Now().Add(drainTime)) == nil {
		_, _ = io.Copy(io.Discard, r.Body) // The connection ends anyway.
	}
}

// unavailable returns the body of a reply with status 503, in the form that the listener's clients expect.
func (l *Listener) unavailable(message string) (contentType, body string) {
	if l.transport == S3 {
		return "application/xml", "<Error><Code>SlowDown</Code><Message>" + message + "</Message></Error>"
	}
	return "application/json", `{"code":"unavailable","message":"` + message + `"}`
}
