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

// limitedPort is an S3 port that runs one request at a time. Those for /user and /stranger run until they are released.
type limitedPort struct {
	*Listener
	begun, release chan struct{}
}

func newLimitedPort(t *testing.T, strangerTime time.Duration) limitedPort {
	l := listener(t, S3, Policy{}, 100)
	l.set.running, l.set.strangerTime = make(chan struct{}, 1), strangerTime
	p := limitedPort{l, make(chan struct{}), make(chan struct{})}
	handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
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
	p := newLimitedPort(t, time.Hour)
	running := p.send(t, "/user", "", 0)
	<-p.begun
	wantReply(t, p.send(t, "/", "Upgrade: h2c\r\n", maxWaitingBody+1), http.StatusServiceUnavailable, "<Code>SlowDown</Code>")
	waiting := []net.Conn{p.send(t, "/", "", 0), p.send(t, "/", "", maxWaitingBody)}
	for deadline := time.Now().Add(patience); p.set.waiting.Load() < maxWaiting; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("small requests do not wait")
		}
	}
	wantReply(t, p.send(t, "/", "", 0), http.StatusServiceUnavailable, "--memory")
	wantReply(t, p.send(t, "/atoll.v1.ClusterService/GetStatus", "", 0), http.StatusOK, "")
	wantReply(t, p.send(t, "/", "Upgrade: websocket\r\n", 0), http.StatusOK, "")
	close(p.release)
	for _, c := range append(waiting, running) {
		wantReply(t, c, http.StatusOK, "")
	}
}

func TestStrangersKeepNobodyOut(t *testing.T) {
	p := newLimitedPort(t, 0)
	stranger := p.send(t, "/stranger", "", 0)
	<-p.begun
	wantReply(t, p.send(t, "/", "", maxWaitingBody+1), http.StatusOK, "")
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
}
