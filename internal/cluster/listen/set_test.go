package listen

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/host"
)

const patience = time.Minute

func TestPolicyFor(t *testing.T) {
	for _, c := range []struct {
		login Login
		addrs []string
		want  Policy
	}{
		{LoginUnlessTrusted, []string{"127.0.0.1:1", "[::1]:1", "localhost:1"}, Policy{}},
		{LoginUnlessTrusted, []string{"unix:/run/x"}, Policy{TLS: true, Login: true}},
		{LoginUnlessTrusted, []string{"0.0.0.0:1"}, Policy{TLS: true, Login: true}},
		{LoginUnlessTrusted, []string{":1"}, Policy{TLS: true, Login: true}},
		{LoginUnlessTrusted, []string{"storage1:1"}, Policy{TLS: true, Login: true}},
		{LoginUnlessTrusted, []string{"192.0.2.1:1", "127.0.0.1:1"}, Policy{TLS: true, Login: true}},
		{LoginAlways, []string{"127.0.0.1:1"}, Policy{Login: true}},
		{LoginNever, []string{"192.0.2.1:1"}, Policy{TLS: true, Open: true}},
	} {
		if got := PolicyFor(c.login, c.addrs...); got != c.want {
			t.Errorf("PolicyFor(%v, %v) = %+v, want %+v", c.login, c.addrs, got, c.want)
		}
	}
}

// listener listens on loopback with the given policy.
func listener(t *testing.T, transport Transport, p Policy, maxConnections int) *Listener {
	web := httptest.NewTLSServer(nil) // The test server supplies a certificate.
	web.Close()
	s := NewSet(Options{Net: host.TCP{}, TLS: &tls.Config{Certificates: web.TLS.Certificates}, MaxConnections: maxConnections, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	socket, err := host.TCP{}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return s.serve(socket, transport, p)
}

func dial(t *testing.T, l *Listener) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(patience))
	return c
}

func wantClosed(t *testing.T, c net.Conn, what string) {
	t.Helper()
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s is still open", what)
	}
}

// Where the policy asks for TLS, a gateway gets no other connection.
func TestPlainTextIsRefused(t *testing.T) {
	for _, transport := range []Transport{TLS, HTTP} {
		l := listener(t, transport, Policy{TLS: true}, 10)
		plain := dial(t, l)
		if _, err := io.WriteString(plain, "GET / HTTP/1.1\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		wantClosed(t, plain, "a plain connection")
		if err := tls.Client(dial(t, l), &tls.Config{InsecureSkipVerify: true}).Handshake(); err != nil {
			t.Fatal(err)
		}
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := c.(*tls.Conn); !ok {
			t.Errorf("accepted a %T", c)
		}
		_ = c.Close()
	}
}

// Closing a listener ends the connections that are at their handshakes.
func TestCloseEndsHandshakes(t *testing.T) {
	l := listener(t, HTTP, Policy{}, 10)
	silent, second := dial(t, l), dial(t, l)
	if _, err := second.Write([]byte("G")); err != nil {
		t.Fatal(err)
	}
	c, err := l.Accept() // The silent connection was accepted before this one.
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	wantClosed(t, silent, "a silent connection")
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
}

// At the limit a new client replaces an idle one or an unauthenticated one, and is refused with the reason if all are
// busy and authenticated.
func TestHTTPLimit(t *testing.T) {
	l := listener(t, HTTP, Policy{}, 2)
	idle, busy, release := make(chan struct{}, 10), make(chan struct{}), make(chan struct{})
	srv := &http.Server{
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/busy" {
				api.Authenticated(r.Context())
			}
			if r.URL.Path != "/" {
				busy <- struct{}{}
				<-release
			}
		}),
		ConnContext: l.ConnContext,
		ConnState: func(c net.Conn, state http.ConnState) {
			if l.ConnState(c, state); state == http.StateIdle {
				idle <- struct{}{}
			}
		},
	}
	go func() { _ = srv.Serve(l) }()
	defer srv.Close()
	get := func(path string) net.Conn {
		c := dial(t, l)
		if _, err := io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		return c
	}
	reply := func(c net.Conn, status int) string {
		t.Helper()
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || r.StatusCode != status {
			t.Fatalf("reply %v, %v; want status %d", r, err, status)
		}
		body, _ := io.ReadAll(r.Body)
		return string(body)
	}
	first := get("/busy")
	<-busy
	resting := get("/")
	<-idle
	guest := get("/guest")
	wantClosed(t, resting, "the idle connection")
	if t.Failed() {
		return
	}
	<-busy
	second := get("/busy")
	wantClosed(t, guest, "the busy connection of a guest")
	if t.Failed() {
		return
	}
	<-busy
	if body := reply(get("/"), http.StatusServiceUnavailable); !strings.Contains(body, "--max-connections") {
		t.Errorf("the refusal says %q", body)
	}
	close(release)
	reply(first, http.StatusOK)
	reply(second, http.StatusOK)
}
