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

// limitedPort is an S3 port that runs few requests at a time. Those for /user and /stranger run until they are released.
type limitedPort struct {
	*Listener
	begun, release chan struct{}
}

func newLimitedPort(t *testing.T, running int, strangerTime time.Duration) limitedPort {
	l := listener(t, S3, Policy{}, portConnections)
	l.set.running, l.set.strangerTime = make(chan struct{}, running), strangerTime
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

// waitingConns returns how many connections cannot be evicted, beyond those of running requests.
func (p limitedPort) waitingConns() int {
	p.limit.mu.Lock()
	defer p.limit.mu.Unlock()
	return min(p.limit.mu.open-p.limit.mu.evictable.Len()-len(p.set.running), int(p.set.waiting.Load()))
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
	p := newLimitedPort(t, 2, time.Hour)
	var admitted []net.Conn
	for range 2 {
		admitted = append(admitted, p.send(t, "/user", "", 0))
		<-p.begun
	}
	wait := func(bodyBytes int) {
		admitted = append(admitted, p.send(t, "/", "", bodyBytes))
		for deadline := time.Now().Add(patience); p.waitingConns() < len(admitted)-2; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("a request of %d bytes does not wait", bodyBytes)
			}
		}
	}
	wait(smallBody + 1)
	wantReply(t, p.send(t, "/", "Upgrade: h2c\r\n", smallBody+1), http.StatusServiceUnavailable, "<Code>SlowDown</Code>")
	for range 3 {
		wait(smallBody)
	}
	wantReply(t, p.send(t, "/", "", 0), http.StatusServiceUnavailable, "--memory")
	wantReply(t, p.send(t, "/atoll.v1.ClusterService/GetStatus", "", 0), http.StatusOK, "")
	wantReply(t, p.send(t, "/", "Upgrade: websocket\r\n", 0), http.StatusOK, "")
	for range 2 * portConnections {
		wantReply(t, p.send(t, "/healthz", "", 0), http.StatusOK, "") // Idle connections make way, and waiting ones stay.
	}
	close(p.release)
	for _, c := range admitted {
		wantReply(t, c, http.StatusOK, "")
	}
}

func TestStrangersKeepNobodyOut(t *testing.T) {
	p := newLimitedPort(t, 1, 0)
	stranger := p.send(t, "/stranger", "", 0)
	<-p.begun
	wantReply(t, p.send(t, "/", "", smallBody+1), http.StatusOK, "")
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
