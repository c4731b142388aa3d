package api

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/progress"
)

// headerProgress in a request asks for reports, and gives the milliseconds after which the client gives up without one,
// or 0. Until the answer begins, each report is this header in a response "102 Processing". Later ones are part
// of a streamed answer.
const headerProgress = "Atoll-Progress"

const (
	// reportEvery is the interval between reports. It shrinks to minReportEvery for clients with short timeouts.
	reportEvery    = time.Second
	minReportEvery = 10 * time.Millisecond
	// reportWriteLimit bounds the write of a report.
	reportWriteLimit = time.Minute
)

// AssumeClusterTLS tells the client that its TLS configuration accepts only members of a cluster, which rules out a
// proxy. Call it before the first request.
func (c *Client) AssumeClusterTLS() {
	c.direct = !slices.ContainsFunc(c.servers, func(a failover.Address) bool { return a.Socket == "" && !strings.HasPrefix(a.URL, "https://") })
}

// GetsProgress reports whether the client's calls get reports, which they do unless a proxy may be on the way.
func (c *Client) GetsProgress() bool { return c.direct }

// askForProgress sets the header of a request whose context has a meter, unless a proxy may be on the way. Some take an
// interim response for the final one, and add no header by which the server could tell.
func (c *Client) askForProgress(ctx context.Context, h http.Header) {
	if progress.From(ctx) != nil && c.direct {
		h.Set(headerProgress, strconv.FormatInt(progress.Timeout(ctx).Milliseconds(), 10))
	}
}

// relayProgress returns a context for a request whose interim responses advance the meter of ctx.
func relayProgress(ctx context.Context) context.Context {
	meter := progress.From(ctx)
	if meter == nil {
		return ctx
	}
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
		if code == http.StatusProcessing {
			meter.Relay(progress.Parse(h.Get(headerProgress)))
		}
		return nil
	}})
}

// clientTimeout returns how long the sender of a request waits without progress, or 0.
func clientTimeout(h http.Header) time.Duration {
	ms, _ := strconv.ParseInt(h.Get(headerProgress), 10, 64) // A malformed value sets no limit.
	return time.Duration(min(max(ms, 0), Unbounded.Milliseconds())) * time.Millisecond
}

// reportInterval returns how often a request wants reports, or 0 if it wants none.
func reportInterval(h http.Header) time.Duration {
	if h.Get(headerProgress) == "" {
		return 0
	}
	if limit := clientTimeout(h); limit > 0 {
		return min(max(limit/4, minReportEvery), reportEvery)
	}
	return reportEvery
}

// reportProgress sends reports to the clients that ask for them. It sends none through a proxy that identifies itself.
func reportProgress(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		interval := reportInterval(h)
		if interval == 0 || !r.ProtoAtLeast(1, 1) || h.Get("Via")+h.Get("Forwarded")+h.Get("X-Forwarded-For")+h.Get("Upgrade")+h.Get("Expect") != "" {
			h.Del(headerProgress)
			next.ServeHTTP(w, r)
			return
		}
		ctx := progress.WithMeter(r.Context())
		out := &reportingWriter{ResponseWriter: w, meter: progress.From(ctx), header: w.Header().Clone()}
		if answer, ok := ctx.Value(replyKey{}).(*reply); ok {
			answer.writer = out // Reports must not clear the deadline of a listing.
		}
		defer out.meter.Watch(interval, out.report)()
		next.ServeHTTP(out, r.WithContext(context.WithValue(ctx, reporterKey{}, out)))
		out.WriteHeader(http.StatusOK)
	})
}

type reporterKey struct{}

// proxyProgress leaves the reports within the answer to the server that a request is passed to, until done is called.
func proxyProgress(ctx context.Context) (done func()) {
	w, ok := ctx.Value(reporterKey{}).(*reportingWriter)
	if !ok {
		return func() {}
	}
	w.proxied.Store(true)
	return func() { w.proxied.Store(false) }
}

// reportingWriter lets another goroutine write reports while a handler runs.
type reportingWriter struct {
	http.ResponseWriter
	meter  *progress.Meter
	header http.Header // The handler has its own header until its answer begins.

	proxied atomic.Bool

	deadlineMu sync.Mutex // deadlineMu is not held during a write, so that a new deadline can end one.
	deadline   time.Time  // deadline is the handler's own.

	mu      sync.Mutex
	begun   bool
	lines   bool // The answer is a list of JSON lines, made by this server.
	midLine bool
}

func (w *reportingWriter) report(r progress.Report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := w.ResponseWriter
	switch {
	case !w.begun:
		defer w.limitWrite()()
		out.Header().Set(headerProgress, r.Encode())
		out.WriteHeader(http.StatusProcessing)
	case w.lines && !w.midLine: // The handler's next write reports a dead connection.
		defer w.limitWrite()()
		_ = json.NewEncoder(out).Encode(map[string]string{"progress": r.Encode()})
		_ = http.NewResponseController(out).Flush()
	}
}

// limitWrite sets the deadline for a report, and returns a function that restores the handler's.
func (w *reportingWriter) limitWrite() (restore func()) {
	control := http.NewResponseController(w.ResponseWriter)
	_ = control.SetWriteDeadline(time.Now().Add(reportWriteLimit)) // A write reports a dead connection.
	return func() {
		w.deadlineMu.Lock()
		defer w.deadlineMu.Unlock()
		_ = control.SetWriteDeadline(w.deadline)
	}
}

// SetWriteDeadline serves http.ResponseController.
func (w *reportingWriter) SetWriteDeadline(deadline time.Time) error {
	w.deadlineMu.Lock()
	defer w.deadlineMu.Unlock()
	w.deadline = deadline
	return http.NewResponseController(w.ResponseWriter).SetWriteDeadline(deadline)
}

// Header implements http.ResponseWriter.
func (w *reportingWriter) Header() http.Header {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.header
}

// WriteHeader implements http.ResponseWriter. A proxied request delivers the reports of its primary here.
func (w *reportingWriter) WriteHeader(status int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if status == http.StatusProcessing {
		w.meter.Relay(progress.Parse(w.header.Get(headerProgress)))
	} else if status >= http.StatusOK {
		w.begin(status)
	}
}

// begin starts the answer unless it has begun. The caller holds mu.
func (w *reportingWriter) begin(status int) {
	if w.begun {
		return
	}
	h := w.ResponseWriter.Header()
	delete(h, headerProgress)
	maps.Copy(h, w.header)
	w.header, w.begun = h, true
	w.lines = !w.proxied.Load() && h.Get("Content-Type") == "application/jsonl" && h.Get("Content-Length") == ""
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *reportingWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.begin(http.StatusOK)
	if len(p) > 0 {
		w.midLine = p[len(p)-1] != '\n'
	}
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *reportingWriter) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.begin(http.StatusOK)
	_ = http.NewResponseController(w.ResponseWriter).Flush() // The next write reports a dead connection.
}

// Unwrap lets http.ResponseController reach the connection.
func (w *reportingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// ReportInDiff puts reports between the messages of a diff, until stop is called.
func ReportInDiff(ctx context.Context, out func(*atollv1.DiffResponse) error) (send func(*atollv1.DiffResponse) error, stop func()) {
	interval := reportInterval(requestHeader(ctx))
	if interval == 0 {
		return out, func() {}
	}
	var mu sync.Mutex
	send = func(m *atollv1.DiffResponse) error {
		mu.Lock()
		defer mu.Unlock()
		return out(m)
	}
	return send, progress.From(ctx).Watch(interval, func(r progress.Report) {
		_ = send(&atollv1.DiffResponse{Progress: r.Encode()}) // The next message reports a dead connection.
	})
}
