package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/settings"
	webfiles "github.com/atollstore/atoll/internal/gateway/http"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/route"
)

// fileGateway serves the files of file systems over HTTP. A user who may read or write a file system may do so
// everywhere in it. Requests for a file system with a remote primary are forwarded there.
type fileGateway struct {
	mounts *Mounts
	router *route.Router
	web    *webfiles.Gateway
}

var _ webfiles.Backend = (*fileGateway)(nil)

// handler serves files over HTTP, and mounts of machines without a server. Its callers
// must have been authenticated.
func (f *Mounts) handler() http.Handler {
	d := &fileGateway{mounts: f, router: f.env.Router}
	d.web = webfiles.New(d, f.log)
	d.web.CopyLabel, d.web.RenewDirLabel = s3.PrivateLabel, s3.RenewedDirLabel
	d.web.DefaultLock = func(v fs.Versioning) fs.ObjectLock {
		return v.WithDefault(fs.ObjectLock{}, f.env.Catalog.Clock().Now(), f.env.Catalog.State().Overrides.MaxLock)
	}
	d.web.RestoreLoss = func(ctx context.Context, name, path string) (*api.Loss, error) {
		rec, err := f.env.Catalog.MediumByName(ctx, name)
		return s3.RestoreLoss(settings.BucketRules.Of(rec), path, f.env.Catalog.Clock().Now()), err
	}
	d.web.Note = func(ctx context.Context, name, text string) {
		f.env.Events.Note(ctx, catalog.Event{Kind: "call", Text: text, Object: name, MediumKind: catalog.KindFS})
	}
	d.web.UseMemory(f.env.Memory)
	listen.WatchDeadClients(f.env.Listen, deadClientsALPN, d.router.Servers, d.web.ReleaseDead)
	return d
}

// deadClientsALPN names the reports of dead WebDAV clients among servers.
const deadClientsALPN = "atoll-files-dead/1"

// A request that reaches a server just after its file system has left is forwarded again.
// headerHops counts how often, and maxHops is the limit.
const (
	headerHops = "Atoll-Hops"
	maxHops    = 4
)

// held is the file system that ServeHTTP keeps open for a request, so that it cannot move.
type held struct {
	name string
	fs   *fs.FS
	id   atoll.MediumID
	act  auth.Action // The caller is authorized for this action.

	bucket bool
}

type heldKey struct{}

// ServeHTTP implements http.Handler.
func (d *fileGateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if isMount(r) && !mayMount(r) {
		// The refusal needs no primary.
		d.mount(w, r)
		return
	}
	r, names, err := d.web.Resolve(listen.TrackConn(r))
	var name string
	if err == nil {
		name, err = d.target(r, names)
	}
	if name != "" {
		err = d.serveAtPrimary(w, r, name)
	} else if err == nil {
		d.serveHere(w, r)
	}
	if err != nil {
		d.web.Fail(w, r, err)
	}
}

// serveHere answers a request without forwarding it.
func (d *fileGateway) serveHere(w http.ResponseWriter, r *http.Request) {
	if isMount(r) {
		d.mount(w, r)
	} else {
		d.web.ServeHTTP(w, r)
	}
}

func isMount(r *http.Request) bool {
	return strings.HasPrefix(r.Header.Get("Upgrade"), files.MountProtocol)
}

// actionOf returns what a request does to its target. A mount decides for itself whether it may write.
func actionOf(r *http.Request) auth.Action {
	switch r.Method {
	case http.MethodGet, http.MethodHead, "PROPFIND":
		return auth.Read
	case http.MethodPatch:
		query := r.URL.Query()
		if query.Has("quota") || query.Has("trash") && query.Get("back") == "" {
			return auth.Manage
		}
	}
	return auth.Write
}

// hops returns how often a request has been forwarded.
func hops(r *http.Request) int {
	if !api.Forwarded(r.Context()) {
		return 0
	}
	n, _ := strconv.Atoi(r.Header.Get(headerHops)) // A forwarded request has made one at least.
	return max(n, 1)
}

// target returns the file system whose primary must answer a request, "" if any server can: a
// version is read anywhere. It fails if the request names another user's file system besides.
func (d *fileGateway) target(r *http.Request, names []string) (target string, err error) {
	for _, name := range names {
		if route.ActionFor(name) == auth.Write && r.Method != http.MethodOptions {
			target = name
		}
	}
	besides := auth.Read
	if actionOf(r) == auth.Manage { // A needless Destination must not divert the check.
		besides = auth.Manage
	}
	for _, name := range names {
		if name == target {
			continue
		}
		if _, err := d.router.Find(r.Context(), request(r.Context(), name, besides)); errors.Is(err, atoll.ErrDenied) {
			return "", err
		}
	}
	return target, nil
}

// open opens a request's target or finds its primary. It leaves a wrong name to the gateway.
func (d *fileGateway) open(r *http.Request, name string) (*route.Local, *route.Remote, error) {
	q := request(r.Context(), name, actionOf(r))
	if hops(r) < maxHops {
		q.Placement = route.PreferHere
	}
	local, remote, err := d.router.Open(r.Context(), q)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		err = nil
	}
	return local, remote, err
}

// request builds the routing request for the caller's action on a file system at this server.
func request(ctx context.Context, name string, act auth.Action) route.Request {
	return route.Request{Credential: auth.Known(auth.Caller(ctx)), Action: act, Kind: catalog.KindFS, Name: name, Placement: route.OnlyHere}
}

// VisitFiles implements webfiles.Backend.
func (d *fileGateway) VisitFiles(ctx context.Context, name string, write bool) (webfiles.Stay, error) {
	h, ok := ctx.Value(heldKey{}).(held)
	permitted := !write || h.act != auth.Read
	if ok && h.name == name && permitted {
		return webfiles.Stay{FS: h.fs, Leave: func() {}, ID: h.id, Bucket: h.bucket}, nil
	}
	act := auth.Read
	if write {
		act = auth.Write
	}
	local, _, err := d.router.Open(ctx, request(ctx, name, act))
	if err != nil {
		return webfiles.Stay{}, err
	}
	return webfiles.Stay{FS: local.Engine.(*fs.FS), Leave: local.Leave, ID: local.Rec.ID, Bucket: settings.HasBucketPages(local.Rec)}, nil
}

// VisitSource implements webfiles.Backend.
func (d *fileGateway) VisitSource(ctx context.Context, name string, write bool) (webfiles.Stay, files.Do, error) {
	q := request(ctx, name, auth.Read)
	q.Placement = route.PreferHere
	if write {
		q.Action = auth.Write
	}
	local, primary, err := d.router.Open(ctx, q)
	if err != nil {
		return webfiles.Stay{}, nil, err
	}
	if primary == nil {
		return webfiles.Stay{FS: local.Engine.(*fs.FS), Leave: local.Leave, ID: local.Rec.ID}, nil, nil
	}
	return webfiles.Stay{}, func(ctx context.Context, method, address string, h http.Header, body io.Reader, size int64) (*http.Response, error) {
		api.ActForCaller(ctx, h)
		return primary.Do(api.Forwarding(ctx), method, address, h, body, size)
	}, nil
}

// FileSystems implements webfiles.Backend.
func (d *fileGateway) FileSystems(ctx context.Context) ([]webfiles.Medium, error) {
	var out []webfiles.Medium
	who, err := d.mounts.env.Auth.WithGrants(ctx, auth.Caller(ctx))
	if err != nil {
		return nil, err
	}
	err = d.mounts.env.Catalog.EachMedium(ctx, catalog.KindFS, func(r catalog.Medium) {
		if who.Can(auth.Read, auth.MediumObject(r)) {
			out = append(out, webfiles.Medium{Name: r.Name, Created: r.Created})
		}
	})
	return out, err
}

// IsFileSystem implements webfiles.Backend.
func (d *fileGateway) IsFileSystem(ctx context.Context, name string) (bool, error) {
	_, err := d.router.Find(ctx, request(ctx, name, auth.Read))
	switch {
	case err == nil, errors.Is(err, atoll.ErrDenied):
		return true, nil
	case errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrInvalid):
		return false, nil
	}
	return false, err
}

// KeepOpen implements webfiles.Backend.
func (d *fileGateway) KeepOpen(ctx context.Context, id atoll.MediumID, closed func()) (release func(), err error) {
	if d.mounts.ctx.Err() != nil {
		return nil, fmt.Errorf("the server is stopping: %w", atoll.ErrUnavailable)
	}
	var right auth.Right
	q := request(ctx, "", auth.Write)
	q.ID, q.Credential = id, auth.LoggedIn(auth.Caller(ctx).Name).Noting(&right) // A lock outlasts the request and its login.
	local, _, err := d.router.Open(ctx, q)
	if err != nil {
		return nil, err
	}
	released, lost := make(chan struct{}), make(chan struct{})
	unhold := d.mounts.env.Auth.Hold(right, func() { close(lost) })
	release = sync.OnceFunc(func() {
		unhold()
		close(released)
		local.Leave()
	})
	d.mounts.wg.Go(func() {
		select {
		case <-released:
			return
		case <-lost:
		case <-local.Ended:
		case <-d.mounts.ctx.Done():
		}
		closed()
		release()
	})
	return release, nil
}

// FileVersions implements webfiles.Backend.
func (d *fileGateway) FileVersions(ctx context.Context, name string) ([]webfiles.Version, error) {
	r, err := d.mounts.env.Control.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
	if err != nil {
		return nil, err
	}
	var out []webfiles.Version
	for _, v := range slices.Backward(r.Versions) {
		if v.Deleting || v.Internal {
			continue
		}
		name := cmp.Or(v.Name, strconv.FormatUint(v.Number, 10))
		out = append(out, webfiles.Version{Name: name, Memo: v.Memo, Time: v.Time.AsTime()})
	}
	return out, nil
}
