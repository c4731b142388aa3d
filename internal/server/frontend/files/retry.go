package files

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// maxRetriedBody bounds the body of a read, such as PROPFIND, that is kept for a retry.
const maxRetriedBody = 16 << 10

// serveAtPrimary has the primary of a file system answer a request. If it returns an error, nothing
// was answered.
func (d *fileGateway) serveAtPrimary(w http.ResponseWriter, r *http.Request, name string) error {
	body, repeatable := repeatableBody(w, r)
	return await.Primary(r.Context(), repeatable, func() (await.Outcome, error) {
		try := r.WithContext(r.Context())
		try.Body = body()
		outcome, err := d.tryAtPrimary(w, try, name, repeatable)
		return outcome.If(err != nil && !isMount(r) && d.mounts.ctx.Err() == nil), err // A mount retries by itself.
	})
}

// repeatableBody returns the source of each try's body, and whether the request may run twice.
func repeatableBody(w http.ResponseWriter, r *http.Request) (body func() io.ReadCloser, repeatable bool) {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == "PROPFIND"
	if !reads || r.ContentLength == 0 {
		return func() io.ReadCloser { return r.Body }, reads && !isMount(r)
	}
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(await.Timeout)) // The read reports a dead connection.
	head, err := io.ReadAll(io.LimitReader(r.Body, maxRetriedBody))
	if err == nil {
		_ = control.SetReadDeadline(time.Time{})
	}
	if err != nil || len(head) == maxRetriedBody {
		return func() io.ReadCloser { return io.NopCloser(io.MultiReader(bytes.NewReader(head), r.Body)) }, false
	}
	return func() io.ReadCloser { return io.NopCloser(bytes.NewReader(head)) }, true
}

// tryAtPrimary is one try of serveAtPrimary.
func (d *fileGateway) tryAtPrimary(w http.ResponseWriter, r *http.Request, name string, repeatable bool) (await.Outcome, error) {
	local, remote, err := d.open(r, name)
	switch {
	case err != nil: // A server that stops or has no quorum answers now, so that the client can use another.
		moved := errors.Is(err, mediaset.ErrMoved) && hops(r) < maxHops
		return await.NotSent.If(moved || errors.Is(err, atoll.ErrFenced)), err
	case remote != nil:
		return forward(w, r, remote)
	case local == nil:
		d.serveHere(w, r)
		return await.Done, nil
	case isMount(r): // A mount takes its own reference. A second one would keep the file system from following.
		local.Leave()
		d.serveHere(w, r)
		return await.Done, nil
	}
	defer local.Leave()
	local.Open.CountRequest(mediaset.Origin(r.TLS), 0)
	files := local.Engine.(*fs.FS)
	r = r.WithContext(context.WithValue(r.Context(), heldKey{}, held{name, files, local.Rec.ID, actionOf(r), settings.HasBucketPages(local.Rec)}))
	if !repeatable {
		d.serveHere(w, r)
		return await.Done, nil
	}
	return await.Unknown, serveUnlessReplaced(w, r, d.serveHere, func() bool { return !files.Serves() && files.Ended() })
}

// forward proxies a request. Unless it has connected, it has neither sent the request nor read its body.
func forward(w http.ResponseWriter, r *http.Request, primary *route.Remote) (_ await.Outcome, err error) {
	var gotConn atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { gotConn.Store(true) }}
	out := r.WithContext(httptrace.WithClientTrace(r.Context(), trace))
	out.Header, out.Body = r.Header.Clone(), io.NopCloser(r.Body)
	out.Header.Set(headerHops, strconv.Itoa(hops(r)+1))
	primary.Proxy(w, out, func(failure error) { err = failure })
	if gotConn.Load() {
		return await.Unknown, err
	}
	return await.NotSent, err
}

// serveUnlessReplaced calls serve. If that fails and this server is no longer the primary, it
// discards the answer and returns an error.
func serveUnlessReplaced(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc, replaced func() bool) error {
	before, filter := w.Header().Clone(), &failureFilter{ResponseWriter: w, replaced: replaced}
	serve(filter, r)
	if !filter.discarding {
		return nil
	}
	clear(w.Header())
	maps.Copy(w.Header(), before)
	return fmt.Errorf("this server is no longer the primary of the file system: %w", atoll.ErrFenced)
}

// failureFilter discards the server error of a primary that was replaced.
type failureFilter struct {
	http.ResponseWriter
	replaced          func() bool
	begun, discarding bool
}

// WriteHeader implements http.ResponseWriter.
func (f *failureFilter) WriteHeader(status int) {
	if !f.begun {
		f.begun, f.discarding = true, status >= http.StatusInternalServerError && f.replaced()
	}
	if !f.discarding {
		f.ResponseWriter.WriteHeader(status)
	}
}

// Write implements http.ResponseWriter.
func (f *failureFilter) Write(p []byte) (int, error) {
	f.begun = true
	if f.discarding {
		return len(p), nil
	}
	return f.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController reach the connection.
func (f *failureFilter) Unwrap() http.ResponseWriter { return f.ResponseWriter }
