package failover

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// quietFor is the silence after which a request's server is probed. An idle mount hears from its server more often.
	quietFor = 2500 * time.Millisecond
	// A server that fails this probe gets shortPatience to recover if the request can continue elsewhere, and
	// otherwise longPatience. Other writers wait for a mount after a takeover.
	shortPatience = time.Second
	longPatience  = 15 * time.Second
)

var errSilent = errors.New("the server has stopped serving")

type resumableKey struct{}

// Resumable marks the requests under ctx: while can returns true, their caller can continue at another server, so
// they leave a silent one as early as repeatable requests do.
func Resumable(ctx context.Context, can func() bool) context.Context {
	return context.WithValue(ctx, resumableKey{}, can)
}

// watch ends a request, its response, or the connection that it has upgraded, if its server stops serving.
type watch struct {
	t      *Transport
	req    *http.Request
	server Address
	begun  time.Time
	heard  atomic.Int64 // heard is the time from begun to the last sign of life.

	life  context.Context
	stop  context.CancelFunc
	abort context.CancelCauseFunc // abort cancels the request.
	done  chan struct{}
}

func (t *Transport) startWatch(req *http.Request, server Address, abort context.CancelCauseFunc) *watch {
	w := &watch{t: t, req: req, server: server, begun: time.Now(), abort: abort, done: make(chan struct{})}
	w.life, w.stop = context.WithCancel(context.Background()) // An upgraded connection outlives its request's context.
	go w.run()
	return w
}

func (w *watch) end() {
	w.stop()
	w.abort(nil)
	<-w.done
}

func (w *watch) hear() { w.heard.Store(int64(time.Since(w.begun))) }

func (w *watch) silence() time.Duration { return time.Since(w.begun) - time.Duration(w.heard.Load()) }

func (w *watch) run() {
	defer close(w.done)
	for retry.Sleep(w.life, max(quietFor-w.silence(), headStart/5)) == nil {
		if w.silence() >= quietFor && w.shouldLeave() {
			w.t.o.Memory.demote(w.server)
			w.abort(errSilent)
			w.stop()
			return
		}
	}
}

// shouldLeave reports whether the server stays unable to serve after another has shown that it can. So no request
// ends because it is slow, or because the whole cluster is stalled.
func (w *watch) shouldLeave() bool {
	others := without(w.t.candidates(w.req), w.server)
	if len(others) == 0 || w.t.recovers(w.life, w.server, headStart) {
		w.hear()
		return false
	}
	begun := time.Now()
	if !w.t.find(w.life, others).healthy {
		return false
	}
	patience := longPatience
	if can, ok := w.req.Context().Value(resumableKey{}).(func() bool); ok && can() || w.t.o.Repeatable(w.req) {
		patience = shortPatience
	}
	if w.t.recovers(w.life, w.server, patience+time.Since(begun)) { // A slow network delays all probes.
		w.hear()
	}
	return w.life.Err() == nil && w.silence() >= quietFor+patience
}

// recovers reports whether a server proves healthy within a time.
func (t *Transport) recovers(ctx context.Context, server Address, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !t.probe(ctx, server).healthy {
		if retry.Sleep(ctx, headStart/2) != nil {
			return false
		}
	}
	return true
}

// wrap keeps the watch until a response's body is closed.
func (w *watch) wrap(body io.ReadCloser) io.ReadCloser {
	w.hear()
	if conn, ok := body.(io.ReadWriteCloser); ok {
		detach := context.AfterFunc(w.life, func() { _ = conn.Close() })
		return &watchedConn{watchedBody{body, w, detach}, conn}
	}
	return &watchedBody{body, w, context.AfterFunc(w.req.Context(), w.stop)}
}

// watchedBody reports each read to a watch.
type watchedBody struct {
	body   io.ReadCloser
	w      *watch
	detach func() bool
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.w.hear()
	return n, err
}

// Close implements io.Closer.
func (b *watchedBody) Close() error {
	defer b.w.end()
	b.detach()
	return b.body.Close()
}

// watchedConn is the body of a response that has switched protocols.
type watchedConn struct {
	watchedBody
	io.Writer
}
