package http

import (
	"bufio"
	"errors"
	"fmt"
	nethttp "net/http"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A COPY or MOVE between two file systems runs at the destination's primary. If the source has
// another primary, that server streams it (treestream.go), and neither file system changes servers.

// crosses reports whether the request copies or moves to another file system.
func (q *request) crosses() bool {
	to := request{name: q.to.name}
	hasDestination := q.r.Method == "COPY" || q.r.Method == "MOVE"
	return hasDestination && q.to.err == nil && to.medium() != q.medium()
}

// serveAcross answers a request that crosses file systems.
func (q *request) serveAcross() error {
	var release func()
	err := await.Primary(q.ctx, true, func() (_ await.Outcome, err error) {
		release, err = q.openSource()
		return await.Unknown.If(errors.Is(err, atoll.ErrUnreachable)), err
	})
	if err != nil {
		return err
	}
	defer release()
	switch {
	case q.r.Method == "MOVE":
		return q.moveAcross()
	case q.dav:
		return q.davCopy()
	}
	return q.copy()
}

// openSource opens the request's file system here, or begins to read from its primary.
func (q *request) openSource() (release func(), err error) {
	handle, primary, err := q.b.VisitSource(q.ctx, q.name, q.r.Method == "MOVE")
	if err != nil {
		return nil, err
	}
	q.primary = primary
	if primary != nil {
		return q.requestTree()
	}
	q.f, q.id, q.c, q.remote = handle.FS, handle.ID, handle.FS.Attach(fs.ClientOptions{Hold: true}), nil
	return func() {
		q.c.Close()
		handle.Leave()
	}, nil
}

func (q *request) requestTree() (release func(), err error) {
	query := "?stat&labels" // Only release 0.5.0 needs to be asked for labels.
	switch {
	case q.r.Method == "MOVE":
		query += "&move"
	case q.dav && q.r.Header.Get("Depth") == "0":
		query += "&follow&shallow"
	case q.dav:
		query += "&follow"
	}
	resp, err := q.callSource(nethttp.MethodGet, query, nethttp.Header{headerTree: {treeRequest}})
	if err != nil {
		return nil, err
	}
	release = func() { _ = resp.Body.Close() } // The copy has read all that it needs.
	if version := resp.Header.Get(headerTree); version != treeVersion {
		err = fmt.Errorf("the primary of %q sends a tree of version %.16q: %w", q.name, version, atoll.ErrUnsupported)
	} else {
		q.moving = moveTicket{resp.Header.Get(headerTreeSum), resp.Header.Values(headerTreeLock)}
		q.remote, err = newTreeReader(resp.Body)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// callSource sends a request about the source to its primary, with the client's lock tokens.
func (q *request) callSource(method, query string, h nethttp.Header) (*nethttp.Response, error) {
	h["If"] = q.r.Header.Values("If")
	resp, err := q.primary(q.ctx, method, files.Address(q.name, q.path)+query, h, nil, 0)
	if errors.Is(err, atoll.ErrBusy) && q.r.Method == "MOVE" { // Only the error's kind crosses servers.
		err = statusError{nethttp.StatusLocked, err}
	}
	return resp, err
}

// sendTree answers requestTree.
func (q *request) sendTree() error {
	query, h := q.r.URL.Query(), q.w.Header()
	from, err := q.there(q.path, query.Has("follow"))
	if err == nil && query.Has("move") {
		q.moving, err = q.prepareMove(from)
		h[headerTreeSum], h[headerTreeLock] = []string{q.moving.sum}, q.moving.tokens
	}
	if err != nil {
		return err
	}
	h.Set(headerTree, treeVersion)
	h.Set("Content-Type", "application/octet-stream")
	out := bufio.NewWriterSize(responseBody{q}, uncountedBytes)
	tree := treeWriter{w: out, from: q.source(), shallow: query.Has("shallow"), sent: map[uint64]bool{}}
	if err = tree.node(&from.attr); err == nil {
		err = out.Flush()
	}
	if errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrIO) { // The other server sees only a short response.
		q.log.WarnContext(q.ctx, "source of a copy not read", "medium", q.id, "err", err)
	}
	return begun(err)
}

// responseBody writes a request's response with a deadline.
type responseBody struct{ q *request }

func (b responseBody) Write(p []byte) (int, error) {
	if err := nethttp.NewResponseController(b.q.w).SetWriteDeadline(time.Now().Add(idle)); err != nil {
		return 0, err
	}
	return len(p), b.q.sendBuffer(p)
}
