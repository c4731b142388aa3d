package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// mock has the servers a, b and c on a simulated network. A server's state is one of the words in serve.
type mock struct {
	*Transport
	t     *testing.T
	net   *hosttest.Net
	state sync.Map
	mu    sync.Mutex
	asked string // asked names the servers that have seen the credential, in order.
}

func newMock(t *testing.T) *mock {
	m := &mock{t: t, net: hosttest.NewNet(1)}
	t.Cleanup(func() { time.Sleep(time.Minute) }) // The simulated network delivers the last closes.
	o := Options{Repeatable: func(r *http.Request) bool { return r.URL.Path == "/read" }}
	for _, name := range []string{"a", "b", "c"} {
		l, err := m.net.Node(name).Listen(name + ":1")
		if err != nil {
			t.Fatal(err)
		}
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { m.serve(name, w, r) })}
		go s.Serve(l)
		t.Cleanup(func() { s.Close() })
		o.Servers = append(o.Servers, Address{URL: "http://" + name + ":1"})
	}
	m.Transport = New(o)
	m.direct[""].DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return m.net.Node("client").Dial(ctx, addr)
	}
	t.Cleanup(m.CloseIdleConnections)
	return m
}

func (m *mock) serve(name string, w http.ResponseWriter, r *http.Request) {
	state, _ := m.state.Load(name)
	body, _ := io.ReadAll(r.Body)
	if r.Header.Get("Authorization") != "" {
		m.mu.Lock()
		m.asked += name
		m.mu.Unlock()
	}
	switch health := r.URL.Path == "/healthz"; {
	case state == "hung", state == "cut" && !health:
		<-r.Context().Done()
	case state == "unnamed": // It is not Atoll, or a proxy drops the header.
	case state == "foreign":
		w.Header().Set(ClusterHeader, "theirs")
	case health:
		w.Header().Set(ClusterHeader, "ours")
		if state == "cut" || state == "stalled" || state == "stopping" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	case state == "stopping":
		w.WriteHeader(http.StatusServiceUnavailable)
	case state == "refusing":
		w.WriteHeader(http.StatusUnauthorized)
	case state == "crashing":
		m.net.Kill(name)
	case r.Header.Get("Upgrade") != "":
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		io.Copy(conn, conn)
	default:
		if state == "slow" || state == "stalled" {
			time.Sleep(time.Minute)
		}
		fmt.Fprintf(w, "%s at %s", body, name)
	}
}

// call returns the outcome of a request in words, and the servers that it has reached.
func (m *mock) call(path string) (outcome, asked string) {
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		asked, m.asked = m.asked, ""
	}()
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*time.Minute)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://a:1"+path, strings.NewReader("done"))
	req.Header.Set("Authorization", "Bearer secret")
	resp, err := m.RoundTrip(req)
	if errors.Is(err, ErrNotSent) {
		return "not sent", ""
	} else if err != nil {
		return err.Error(), ""
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(text)), ""
}

func TestFailover(t *testing.T) {
	for _, c := range []struct {
		states      string
		idle        time.Duration
		path        string
		want, asked string
	}{
		{"dead", 0, "/change", "done at b", "b"},
		{"dead dead dead", 0, "/change", "not sent", ""},
		{"dead foreign unnamed", 0, "/change", "not sent", ""},
		{"foreign", freshFor, "/change", "done at b", "b"},
		{"hung cut", freshFor, "/change", "done at c", "c"},
		{"hung hung hung", freshFor, "/change", "not sent", ""},
		{"crashing", 0, "/read", "done at b", "ab"},
		{"crashing", 0, "/change", "outcome is unknown", "a"},
		{"hung", 0, "/read", "done at b", "ab"},
		{"hung", 0, "/change", "outcome is unknown", "a"},
		{"cut", 0, "/read", "done at b", "ab"},
		{"stopping", 0, "/read", "done at b", "ab"},
		{"stopping", 0, "/change", "503", "a"},
		{"slow", 0, "/read", "done at a", "a"},
		{"stalled stalled hung", freshFor, "/read", "done at a", "a"},
		{"refusing", 0, "/change", "done at b", "ab"},
		{"refusing refusing refusing", 0, "/change", "401", "abc"},
		{"dead refusing refusing", freshFor, "/change", "not sent", "bc"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMock(t)
			if got, _ := m.call("/read"); got != "200 done at a" {
				t.Fatal(got)
			}
			for i, state := range strings.Fields(c.states) {
				if m.state.Store("abc"[i:i+1], state); state == "dead" {
					m.net.Kill("abc"[i : i+1])
				}
			}
			time.Sleep(c.idle + freshFor/10)
			if got, asked := m.call(c.path); !strings.Contains(got, c.want) || asked != c.asked {
				t.Errorf("%s with servers %s: %q after asking %q, want %q after %q", c.path, c.states, got, asked, c.want, c.asked)
			}
		})
	}
}

// An upgraded connection outlives its context and any idle time, but not its server's service.
func TestUpgradedConnection(t *testing.T) {
	for resumable, patience := range map[bool]time.Duration{true: shortPatience, false: longPatience} {
		synctest.Test(t, func(t *testing.T) {
			m := newMock(t)
			ctx, cancel := context.WithCancel(Resumable(t.Context(), func() bool { return resumable }))
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://a:1/mount", nil)
			req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
			resp, err := m.RoundTrip(req)
			if cancel(); err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			time.Sleep(time.Minute)
			p := []byte{1}
			resp.Body.(io.Writer).Write(p)
			if _, err := resp.Body.Read(p); err != nil {
				t.Fatal(err)
			}
			m.state.Store("a", "cut")
			begun := time.Now()
			_, err = resp.Body.Read(p)
			if late := time.Since(begun) - quietFor - patience; err == nil || late < 0 || late > time.Second {
				t.Errorf("resumable %v: %v after %v", resumable, err, time.Since(begun))
			}
		})
	}
}
