package listen

import (
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

// A running HTTP request has buffers that no share counts, in this process and in the kernel. So the HTTP listeners of
// a server together run only as many as its memory allows.

const (
	// For each running request maxWaiting may wait. That leaves a quarter of a port's connections for control calls.
	maxWaiting = 2
	// A request with more than smallBody fills its socket's buffer, so it waits only in the first quarter of that queue.
	smallBody = 16 << 10
	// drainTime is how long the body of a refused request is discarded. Closing with unread data could destroy the reply.
	drainTime = time.Second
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
		upgrade := r.Header.Get("Upgrade")
		switches := upgrade != "" && upgrade != "h2c" // Some clients offer h2c with every request.
		if c == nil || c.ofServer || switches || exempt(r) {
			next.ServeHTTP(w, r)
			return
		}
		if !s.beginRequest(c, r) {
			l.refuseRequest(w, r)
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

// beginRequest reports whether a request may run, and then counts it.
func (s *Set) beginRequest(c *httpConn, r *http.Request) bool {
	select {
	case s.running <- struct{}{}:
		return true
	default:
	}
	replaces, large := s.evictStranger(), r.ContentLength < 0 || r.ContentLength > smallBody
	places := maxWaiting * cap(s.running)
	if large {
		places /= 4
	}
	defer s.waiting.Add(-1)
	if int(s.waiting.Add(1)) > places && !replaces {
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

// evictStranger closes a connection whose request has run for long without a login, and reports whether there was one.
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

// takeStranger stops counting a connection that has been busy without a login since before a time, and returns it.
// The limiter may be nil.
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

func (l *Listener) refuseRequest(w http.ResponseWriter, r *http.Request) {
	contentType, body := l.unavailable(fmt.Sprintf("the server runs %d requests, and has no memory for more; retry, or raise --memory", cap(l.set.running)))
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
