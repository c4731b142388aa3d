package http

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Stay is the use of an open file system.
type Stay struct {
	FS    *fs.FS
	Leave func()
	ID    atoll.MediumID
	// Bucket says that the file system may have the format of a bucket, which S3's labels need.
	Bucket bool
}

// Medium is what a list of file systems tells of one.
type Medium struct {
	Name    string
	Created time.Time
}

// Version is a recorded state of a file system, to be looked at.
type Version struct {
	Name string // or its number
	Time time.Time
	Memo string
}

// Backend has the file systems. Its methods look at who calls (api.CallerOf).
type Backend interface {
	// VisitFiles opens NAME or NAME@VERSION; write tells that something shall change.
	VisitFiles(ctx context.Context, name string, write bool) (Stay, error)
	// VisitSource is VisitFiles for the source of a copy. If that has a remote primary, it opens nothing
	// and returns a way to send requests there with the caller's permissions.
	VisitSource(ctx context.Context, name string, write bool) (Stay, files.Do, error)
	// FileSystems lists those that the caller may use.
	FileSystems(ctx context.Context) ([]Medium, error)
	// IsFileSystem reports whether a name is that of a file system, or of a medium that the
	// caller may not use.
	IsFileSystem(ctx context.Context, name string) (bool, error)
	// KeepOpen keeps the file system of a request open at this server until release is called, which
	// may be repeated. If it has to close before, closed is called.
	KeepOpen(ctx context.Context, id atoll.MediumID, closed func()) (release func(), err error)
	// FileVersions lists the versions of a file system, the newest first.
	FileVersions(ctx context.Context, name string) ([]Version, error)
}

// Gateway is the handler.
type Gateway struct {
	// CopyLabel, if set, returns the label that a copy gets for its original's.
	CopyLabel func(string) string
	// RenewDirLabel, if set, returns the label that a restore gives the new version of a directory's key.
	RenewDirLabel func(string) string
	// DefaultLock, if set, returns the lock of a version that a restore stores now.
	DefaultLock func(fs.Versioning) fs.ObjectLock
	// RestoreLoss, if set, returns what would delete the files again that return to a path of a file system, or nil.
	RestoreLoss func(ctx context.Context, name, path string) (*api.Loss, error)
	// Note, if set, records an event about a file system. The text names no paths, since viewers read it.
	Note func(ctx context.Context, name, text string)

	b      Backend
	log    *slog.Logger
	memory *budget.Share

	turns turns
	locks lockTable
}

var _ nethttp.Handler = (*Gateway)(nil)

// idle is how long a client may take to send or take the next bytes.
const idle = time.Minute

// New returns the gateway. It holds nothing open between requests.
func New(b Backend, log *slog.Logger) *Gateway {
	return &Gateway{b: b, log: log, memory: budget.NewShare(budget.HTTP, defaultMemory), turns: turns{taken: map[spot]chan struct{}{}}}
}

// request is one call.
type request struct {
	*Gateway
	w    nethttp.ResponseWriter
	r    *nethttp.Request
	ctx  context.Context
	name string // NAME or NAME@VERSION
	path string
	f    *fs.FS
	c    *fs.Client
	id   atoll.MediumID

	to  address // of MOVE and COPY
	dav bool    // its method has WebDAV's meaning

	// A copy from a remote primary has these two fields instead of f and c.
	primary files.Do
	remote  *treeReader

	moving moveTicket // Only a move to another file system sets this.

	claim *budget.Claim // for its buffers
}

// medium returns the name of the request's file system, without a version.
func (q *request) medium() string {
	name, _, _ := strings.Cut(q.name, "@")
	return name
}

// note records what the request has done to its file system.
func (q *request) note(format string, args ...any) {
	if q.Note != nil {
		q.Note(q.ctx, q.medium(), fmt.Sprintf(format, args...))
	}
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w nethttp.ResponseWriter, r *nethttp.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "private, no-cache") // ask again, which costs little with an ETag
	if err := g.serve(w, r); err != nil {
		g.Fail(w, r, err)
	}
}

func (g *Gateway) serve(w nethttp.ResponseWriter, r *nethttp.Request) error {
	found, err := g.addressesOf(r)
	if err != nil {
		return err
	}
	at := found.source
	dav := wantsWebDAV(r, at) || r.Method == "PROPFIND" || r.Method == "MKCOL" && at.path == "" && !strings.Contains(r.URL.Path, ":")
	top := len(r.URL.Path) <= len(files.Prefix) // Windows also asks for "/fs" and "/"
	switch {
	case r.Method == nethttp.MethodOptions && (top || at.err == nil):
		options(w, at.name)
		return nil
	case top && (r.Method == "PROPFIND" || dav && r.Method == "MKCOL"):
		return g.aboveFileSystems(w, r, nil)
	case top:
		return g.media(w, r)
	case at.err != nil:
		return at.err
	}
	claim := g.memory.Claim()
	defer claim.Release()
	q := &request{Gateway: g, w: w, r: r, ctx: r.Context(), name: at.name, path: at.path, claim: &claim, to: found.destination, dav: dav}
	do, write := q.method()
	if do == nil {
		w.Header().Set("Allow", allowedMethods)
		return fmt.Errorf("method %s: %w", r.Method, atoll.ErrUnsupported)
	}
	if err := q.davRefusal(); err != nil {
		return err
	}
	if q.crosses() {
		if err := checkQuery(r); err != nil {
			return err
		}
		return q.davStatus(q.serveAcross())
	}
	stay, err := g.b.VisitFiles(q.ctx, q.name, write)
	if dav && !at.plain && (errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid)) {
		return g.aboveFileSystems(w, r, err)
	} else if err != nil {
		return err
	}
	defer stay.Leave()
	if err := checkQuery(r); err != nil { // A missing right is reported first.
		return err
	}
	q.f, q.id = stay.FS, stay.ID
	q.c = stay.FS.Attach(fs.ClientOptions{Hold: true})
	defer q.c.Close()
	if write && r.Method != "UNLOCK" && r.Method != "LOCK" && !q.endsMove() { // before a body is sent in vain
		if err := q.checkLocks(q.id, q); err != nil {
			return q.about(q.path, err)
		}
	}
	return q.davStatus(explain(q.c, do()))
}

// method finds what a request asks for, and whether that changes the file system.
func (q *request) method() (do func() error, write bool) {
	if do, write = q.davMethod(); do != nil {
		return do, write
	}
	query := q.r.URL.Query()
	switch q.r.Method {
	case nethttp.MethodGet, nethttp.MethodHead:
		if q.r.Header.Get(headerTree) == treeRequest {
			return q.sendTree, false
		}
		for key, do := range map[string]func() error{
			"stat": q.stat, "list": q.list, "sums": q.sums, "usage": q.usage, "diff": q.diff, "quota": q.quota, "trash": q.trash,
			"object-versions": q.objectVersions,
		} {
			if query.Has(key) {
				return do, false
			}
		}
		return q.get, false
	case nethttp.MethodPut:
		return q.put, true
	case nethttp.MethodPatch:
		if query.Has("quota") {
			return q.setQuota, true
		}
		if query.Has("trash") {
			return q.setTrash, true
		}
		return q.patch, true
	case nethttp.MethodDelete:
		if q.endsMove() {
			return q.deleteMoved, true
		}
		return q.delete, true
	case "MKCOL":
		return q.makeDir, true
	case "MOVE":
		return q.move, true
	case "COPY":
		return q.copy, false
	}
	return nil, false
}

// media answers with the list of file systems.
func (g *Gateway) media(w nethttp.ResponseWriter, r *nethttp.Request) error {
	if r.Method != nethttp.MethodGet && r.Method != nethttp.MethodHead {
		return fmt.Errorf("%s on the list of file systems: %w", r.Method, atoll.ErrUnsupported)
	}
	list, err := g.b.FileSystems(r.Context())
	if err != nil {
		return err
	}
	if forPeople(r) {
		return mediaPage(w, list)
	}
	w.Header().Set("Content-Type", "application/json")
	names := make([]map[string]any, 0, len(list))
	for _, m := range list {
		names = append(names, map[string]any{"name": m.Name, "created": m.Created})
	}
	return json.NewEncoder(w).Encode(names)
}

// forPeople tells browsers, which get pages, from programs.
func forPeople(r *nethttp.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/html")
}

// Fail answers with an error, unless the answer has begun.
func (g *Gateway) Fail(w nethttp.ResponseWriter, r *nethttp.Request, err error) {
	if errors.Is(err, errBegun) || r.Context().Err() != nil {
		g.log.DebugContext(r.Context(), "answer cut short", "err", err)
		panic(nethttp.ErrAbortHandler) // so that the client sees that it is not whole
	}
	code := status(err)
	if code >= 500 {
		g.log.WarnContext(r.Context(), "request for a file failed", "method", r.Method, "err", err)
	}
	for _, h := range []string{"Etag", "Last-Modified", "Content-Length", "Content-Digest", "Content-Range"} {
		w.Header().Del(h)
	}
	if code == nethttp.StatusServiceUnavailable || code == nethttp.StatusGatewayTimeout {
		w.Header().Set("Retry-After", "1")
	}
	if forPeople(r) {
		errorPage(w, code, err)
		return
	}
	api.WriteError(w, code, err)
}

// errBegun marks errors after the first byte of an answer.
var errBegun = errors.New("the answer has begun")

func begun(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errBegun, err)
}

// kindStatus is one row of the table of this border.
type kindStatus struct {
	kind error
	code int
}

// kindStatuses returns the table: every kind of error and its status.
func kindStatuses() []kindStatus {
	return []kindStatus{
		{atoll.ErrInvalid, 400}, {atoll.ErrNotExist, 404}, {atoll.ErrExist, 409}, {atoll.ErrDenied, 403}, {atoll.ErrBusy, 409},
		{atoll.ErrTimeout, 504}, {atoll.ErrUnreachable, 503}, {atoll.ErrUnavailable, 503}, {atoll.ErrFenced, 503},
		{atoll.ErrConflict, 412}, {atoll.ErrCorrupt, 500}, {atoll.ErrNoSpace, 507}, {atoll.ErrReadOnly, 403},
		{atoll.ErrClosed, 503}, {atoll.ErrGap, 500}, {atoll.ErrSealed, 500}, {atoll.ErrIO, 500}, {atoll.ErrVersion, 500},
		{atoll.ErrIdentity, 500}, {atoll.ErrTooLarge, 413}, {atoll.ErrUnsupported, 501},
	}
}

// status returns the status for an error.
func status(err error) int {
	if e := (statusError{}); errors.As(err, &e) {
		return e.code
	}
	for _, row := range kindStatuses() {
		if errors.Is(err, row.kind) {
			return row.code
		}
	}
	return 500
}
