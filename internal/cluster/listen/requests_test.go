package listen

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

const portConnections = 20

// limitedPort is a port that runs few requests at a time. Those for /user and /stranger run until they are released.
type limitedPort struct {
	*Listener
	begun, release chan struct{}
}

func newLimitedPort(t *testing.T, transport Transport, running int, strangerTime time.Duration) limitedPort {
	l := listener(t, transport, Policy{}, portConnections)
	l.set.running, l.set.strangerTime = make(chan struct{}, running), strangerTime
	p := limitedPort{l, make(chan struct{}), make(chan struct{})}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/download":
			p.begun <- struct{}{}
			<-p.release
			_, _ = w.Write(make([]byte, 2*maxWrite))
		case "/upload":
			p.begun <- struct{}{}
			_, _ = io.Copy(io.Discard, r.Body)
		}
		if r.URL.Path == "/download" || r.URL.Path == "/upload" {
			p.begun <- struct{}{}
			<-r.Context().Done()
			return
		}
		if r.URL.Path == "/user" {
			api.Authenticated(r.Context())
		} else if r.URL.Path != "/stranger" {
			return
		}
		p.begun <- struct{}{}
		select {
		case <-p.release:
		case <-r.Context().Done():
		}
	})
	srv := &http.Server{Handler: l.LimitRequests(handler, api.IsControl), ConnContext: l.ConnContext, ConnState: l.ConnState}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close() })
	return p
}

func (p limitedPort) send(t *testing.T, path, headers string, bodyBytes int) net.Conn {
	c := dial(t, p.Listener)
	_, err := fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n%s", path, headers, bodyBytes, make([]byte, bodyBytes))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// waitingConns returns how many connections cannot be evicted, beyond those of running requests.
func (p limitedPort) waitingConns() int {
	p.limit.mu.Lock()
	defer p.limit.mu.Unlock()
	return min(p.limit.mu.open-p.limit.mu.evictable.Len()-len(p.set.running), int(p.set.waiting.Load()+p.set.waitingLarge.Load()))
}

func wantReply(t *testing.T, c net.Conn, status int, text string) {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, _ := io.ReadAll(r.Body); r.StatusCode != status || !strings.Contains(string(body), text) {
		t.Fatalf("reply %d %q, want %d %q", r.StatusCode, body, status, text)
	}
}

func TestRunningRequestsAreLimited(t *testing.T) {
	p := newLimitedPort(t, S3, 2, time.Hour)
	var admitted []net.Conn
	for range 2 {
		admitted = append(admitted, p.send(t, "/user", "", 0))
		<-p.begun
	}
	wait := func(bodyBytes int) {
		admitted = append(admitted, p.send(t, "/object", "", bodyBytes))
		for deadline := time.Now().Add(patience); p.waitingConns() < len(admitted)-2; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("a request of %d bytes does not wait", bodyBytes)
			}
		}
	}
	for range 4 {
		wait(smallBody)
	}
	wait(smallBody + 1) // Small requests take no place of an upload.
	wantReply(t, p.send(t, "/object", "Upgrade: h2c\r\n", smallBody+1), http.StatusServiceUnavailable, "<Code>SlowDown</Code>")
	wantReply(t, p.send(t, "/object", "", 0), http.StatusServiceUnavailable, "--memory")
	for _, path := range []string{"/atoll.v1.ClusterService/GetStatus", "/", "/web/app.js", "/console/login", "/debug/pprof/heap"} {
		wantReply(t, p.send(t, path, "", 0), http.StatusOK, "")
	}
	for _, protocol := range []string{"websocket", "atoll-mount", "TLS/1.2"} {
		wantReply(t, p.send(t, "/webapi/", "Upgrade: "+protocol+"\r\n", 0), http.StatusServiceUnavailable, "SlowDown")
	}
	for range 2 * portConnections {
		wantReply(t, p.send(t, "/healthz", "", 0), http.StatusOK, "") // Idle connections make way, and waiting ones stay.
	}
	close(p.release)
	for _, c := range admitted {
		wantReply(t, c, http.StatusOK, "")
	}
}

func TestStrangersKeepNobodyOut(t *testing.T) {
	p := newLimitedPort(t, S3, 1, 0)
	stranger := p.send(t, "/stranger", "", 0)
	<-p.begun
	wantReply(t, p.send(t, "/object", "", smallBody+1), http.StatusOK, "")
	wantClosed(t, stranger, "the stranger's connection")
}

func TestMemoryLimitsConnections(t *testing.T) {
	s := NewSet(Options{Net: host.TCP{}, MaxConnections: 10_000, Memory: budget.New(budget.MinMemory), Log: slog.New(slog.DiscardHandler)})
	defer s.Close()
	l, err := s.Public("127.0.0.1:0", HTTP)
	if err != nil {
		t.Fatal(err)
	}
	if l.limit.max != 1416 || cap(s.running) != 354 {
		t.Errorf("%d connections and %d requests are allowed, but the manual says 1,416 and 354", l.limit.max, cap(s.running))
	}
	if l.limit.reserve != 88 {
		t.Errorf("%d connections are reserved, want a sixteenth", l.limit.reserve)
	}
}

// A stranger who transfers data is not stalled, but one who sends a trickle is.
func TestTransfersAreNotEvicted(t *testing.T) {
	for _, test := range []struct {
		path    string
		sent    int
		evicted bool
	}{{"/download", 0, false}, {"/upload", 2 * progressBytes, false}, {"/upload", 100, true}} {
		p := newLimitedPort(t, S3, 1, time.Hour)
		c := dial(t, p.Listener)
		if _, err := fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", test.path, test.sent); err != nil {
			t.Fatal(err)
		}
		<-p.begun
		began := time.Now()
		close(p.release)
		go func() { _, _ = io.Copy(io.Discard, c) }()
		if _, err := c.Write(make([]byte, test.sent)); err != nil {
			t.Fatal(err)
		}
		<-p.begun
		if evicted := p.limit.takeStranger(began) != nil; evicted != test.evicted {
			t.Errorf("%+v: evicted is %v", test, evicted)
		}
	}
}

// The API's own protocols are no running requests, but they leave the reserve to the operator.
func TestUpgradesLeaveTheReserve(t *testing.T) {
	p := newLimitedPort(t, HTTP, 0, time.Hour)
	p.limit.mu.Lock()
	p.limit.reserve = portConnections - 2
	p.limit.mu.Unlock()
	wantReply(t, p.send(t, "/object", "Upgrade: TLS/1.2\r\n", 0), http.StatusServiceUnavailable, "requests")
	for _, protocol := range []string{"WebSocket", "atoll-mount"} {
		p.send(t, "/user", "Upgrade: "+protocol+"\r\n", 0)
		<-p.begun
	}
	wantReply(t, p.send(t, "/object", "Upgrade: websocket\r\n", 0), http.StatusServiceUnavailable, "WebSockets")
	wantReply(t, p.send(t, "/healthz", "", 0), http.StatusOK, "")
}
