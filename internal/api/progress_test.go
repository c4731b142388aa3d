package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/base/progress"
)

// slowBackend takes an hour for each call, or forwards it to its primary.
type slowBackend struct {
	fakeBackend
	primary *Client
	stalled chan error // If this is set, the work stalls halfway, and sends the error that ends it.
	stuck   bool       // The work never advances.
}

func (b *slowBackend) work(ctx context.Context) error {
	if b.stuck {
		<-ctx.Done()
		return ctx.Err()
	}
	progress.From(ctx).Step("working", progress.Files, 120)
	for i := range 120 {
		if i == 60 && b.stalled != nil {
			<-ctx.Done()
			b.stalled <- ctx.Err()
			break
		}
		time.Sleep(30 * time.Second)
		progress.From(ctx).Add(progress.Files, 1)
	}
	return ctx.Err()
}

func (b *slowBackend) GetEntry(ctx context.Context, r *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	if b.primary != nil {
		return b.primary.Names.GetEntry(Forwarding(ctx), r)
	}
	return &atollv1.Entry{Path: r.Path}, b.work(ctx)
}

func (b *slowBackend) Diff(ctx context.Context, r *atollv1.DiffRequest, out atollv1connect.VersionServiceDiffServerStream) error {
	send, stop := ReportInDiff(ctx, out.Send)
	defer stop()
	if b.primary != nil {
		for m, err := range Messages(b.primary.Versions.Diff(Forwarding(ctx), r)) {
			if err == nil {
				err = send(m)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return errors.Join(send(&atollv1.DiffResponse{SizeBytes: 1}), b.work(ctx), send(&atollv1.DiffResponse{SizeBytes: 1}))
}

// ServeHTTP works before and between the lines of a list.
func (b *slowBackend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if b.primary != nil {
		b.primary.ProxyOr(w, r, func(err error) { WriteError(w, http.StatusBadGateway, err) })
		return
	}
	w.Header().Set("Content-Type", "application/jsonl")
	for _, line := range []string{`{"v":{"path":"a"}}`, `{"v":{"path":"b"}}`, `{"done":true}`} {
		if b.work(r.Context()) != nil {
			return
		}
		fmt.Fprintln(w, line)
		_ = http.NewResponseController(w).Flush()
	}
}

// slowCluster serves a primary, and a server that forwards to it, in virtual time.
type slowCluster struct {
	primary   slowBackend
	network   *hosttest.Net
	direct    *Client
	forwarded *Client
}

func newSlowCluster(t *testing.T) *slowCluster {
	c := &slowCluster{network: hosttest.NewNet(1)}
	t.Cleanup(func() { time.Sleep(time.Second) }) // Go's client reads on for a moment after a response is closed.
	c.direct = c.serve(t, "primary:1", &c.primary)
	c.forwarded = c.serve(t, "gateway:1", &slowBackend{primary: c.direct})
	return c
}

func (c *slowCluster) serve(t *testing.T, addr string, b *slowBackend) *Client {
	name, _, _ := net.SplitHostPort(addr)
	l, err := c.network.Node(name).Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	_, local := NewHandlers(withFake(b, Options{Mounts: []Mount{{Path: files.Prefix, Known: b}}}))
	server := &http.Server{Handler: local}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	client, err := NewClient(addr, Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	client.direct = true
	client.DialThrough(c.network.Node("client"))
	t.Cleanup(client.Close)
	return client
}

// lastReport is a display that remembers what it shows.
type lastReport struct{ text string }

func (d *lastReport) Show(r progress.Report) { d.text = r.String() }
func (d *lastReport) Hide()                  {}

// slowCalls has a call of each kind. Each returns how many answers it got, and wants two.
var slowCalls = map[string]func(context.Context, *Client) (int, error){
	"unary": func(ctx context.Context, c *Client) (int, error) {
		e, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "ab"})
		return len(e.GetPath()), err
	},
	"stream": func(ctx context.Context, c *Client) (n int, _ error) {
		for _, err := range Messages(c.Versions.Diff(ctx, &atollv1.DiffRequest{})) {
			if err != nil {
				return n, err
			}
			time.Sleep(2 * time.Minute) // A slow reader is no stall.
			n++
		}
		return n, nil
	},
	"lines": func(ctx context.Context, c *Client) (n int, _ error) {
		for _, err := range files.At(c.Do, "fs").Diff(ctx, "", "last") {
			if err != nil {
				return n, err
			}
			n++
		}
		return n, nil
	},
}

func TestProgressExtendsTimeout(t *testing.T) {
	for name, call := range slowCalls {
		synctest.Test(t, func(t *testing.T) {
			c, display := newSlowCluster(t), &lastReport{}
			ctx, cancel := progress.WithTimeout(progress.WithClient(t.Context(), display), time.Minute)
			defer cancel()
			n, err := call(ctx, c.forwarded)
			if n != 2 || err != nil || !strings.HasSuffix(display.text, " of 120 files") {
				t.Errorf("%s: %d answers after %q: %v", name, n, display.text, err)
			}
		})
	}
}

func TestStallTimesOut(t *testing.T) {
	for name, call := range slowCalls {
		synctest.Test(t, func(t *testing.T) {
			c, display, begun := newSlowCluster(t), &lastReport{}, time.Now()
			c.primary.stalled = make(chan error, 1)
			ctx, cancel := progress.WithTimeout(progress.WithClient(t.Context(), display), time.Minute)
			defer cancel()
			_, err := call(ctx, c.forwarded)
			<-c.primary.stalled
			if KindName(err) != KindName(atoll.ErrTimeout) || time.Since(begun).Round(time.Minute) != 31*time.Minute || display.text != "working: 60 of 120 files" {
				t.Errorf("%s: ended after %v at %q: %v", name, time.Since(begun), display.text, err)
			}
		})
	}
}

// Clients that do not ask, and those behind a proxy, get no reports. The server's own limit still follows the progress.
func TestNoReportsUnlessAsked(t *testing.T) {
	for _, headers := range []string{"", "Atoll-Progress: 0\r\nX-Forwarded-For: client\r\n"} {
		for _, request := range []string{"POST /atoll.v1.NamespaceService/GetEntry", "GET " + files.Address("fs", "")} {
			synctest.Test(t, func(t *testing.T) {
				conn, err := newSlowCluster(t).network.Node("client").Dial(t.Context(), "gateway:1")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: gateway\r\n%sContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}", request, headers)
				resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
				if err != nil {
					t.Fatal(err)
				}
				body, err := io.ReadAll(resp.Body)
				if resp.StatusCode != http.StatusOK || err != nil || strings.Contains(string(body), "progress") {
					t.Errorf("%s with %q: %s %.80q: %v", request, headers, resp.Status, body, err)
				}
			})
		}
	}
}

// Reports without a position keep no call alive.
func TestWorkThatNeverAdvancesTimesOut(t *testing.T) {
	for name, call := range slowCalls {
		synctest.Test(t, func(t *testing.T) {
			c, begun := newSlowCluster(t), time.Now()
			c.primary.stuck = true
			ctx, cancel := progress.WithTimeout(progress.WithClient(t.Context(), &lastReport{}), time.Minute)
			defer cancel()
			if _, err := call(ctx, c.forwarded); KindName(err) != KindName(atoll.ErrTimeout) || time.Since(begun) > 4*time.Minute {
				t.Errorf("%s: ended after %v: %v", name, time.Since(begun), err)
			}
		})
	}
}

// deadlineWriter notes the deadline of each write.
type deadlineWriter struct {
	httptest.ResponseRecorder
	deadline time.Time
	writes   []time.Time
}

func (w *deadlineWriter) SetWriteDeadline(d time.Time) error { w.deadline = d; return nil }
func (w *deadlineWriter) WriteHeader(int)                    { w.writes = append(w.writes, w.deadline) }
func (w *deadlineWriter) Write(p []byte) (int, error)        { w.WriteHeader(0); return len(p), nil }

func TestReportHasItsOwnDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, limit, own := &deadlineWriter{}, time.Now().Add(reportWriteLimit), time.Now().Add(time.Hour)
		w := &reportingWriter{ResponseWriter: conn, header: http.Header{"Content-Type": {"application/jsonl"}}}
		w.report(progress.Report{})
		w.WriteHeader(http.StatusOK)
		err := http.NewResponseController(w).SetWriteDeadline(own)
		w.report(progress.Report{})
		fmt.Fprintln(w, "{}")
		if want := []time.Time{limit, {}, limit, own}; err != nil || !slices.Equal(conn.writes, want) {
			t.Errorf("the deadlines are %v, want %v: %v", conn.writes, want, err)
		}
	})
}

func TestReportsAreAskedOnlyWithoutProxy(t *testing.T) {
	for addr, want := range map[string][2]bool{"unix:/api.sock": {true, true}, "https://localhost:1": {false, true}, "localhost:1": {false, false}} {
		c, err := NewClient(addr, Credential{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		asks := func() bool {
			h := http.Header{}
			c.askForProgress(progress.WithMeter(t.Context()), h)
			return h.Get(headerProgress) != ""
		}
		unverified := asks()
		c.AssumeClusterTLS()
		if got := [2]bool{unverified, asks()}; got != want {
			t.Errorf("%s: the client asks without and with the cluster's TLS: %v", addr, got)
		}
	}
}
