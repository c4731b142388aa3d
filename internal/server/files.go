package server

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/files"
	webfiles "github.com/atollstore/atoll/internal/gateway/http"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// fileDoor serves the files of file systems over HTTP. Who may use a file system by the
// API may do everything in it. Requests for one that another server has open are passed
// on to that.
type fileDoor struct {
	b   *backend
	web *webfiles.Gateway
}

var _ webfiles.Backend = (*fileDoor)(nil)

func newFileDoor(b *backend) *fileDoor {
	d := &fileDoor{b: b}
	d.web = webfiles.New(d, b.s.log)
	return d
}

// ServeHTTP implements http.Handler.
func (d *fileDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if n := d.owner(r); n != nil {
		n.Proxy(w, r)
		return
	}
	if r.Header.Get("Upgrade") == files.MountProtocol {
		d.mount(w, r)
		return
	}
	d.web.ServeHTTP(w, r)
}

// owner returns the other server that a request is for, nil if it is this one's to
// answer, also with an error.
func (d *fileDoor) owner(r *http.Request) *neighbour {
	ctx := r.Context()
	var last catalog.Medium
	for _, address := range []string{r.URL.EscapedPath(), r.Header.Get("Destination")} {
		u, err := url.Parse(address)
		if err != nil || address == "" {
			continue
		}
		name, _, err := files.Parse(u.EscapedPath())
		if err != nil {
			continue
		}
		rec, err := d.find(ctx, name)
		if err != nil {
			return nil
		}
		if !strings.Contains(name, "@") || r.Method == "COPY" { // a version is read from any server
			last = rec
		}
	}
	if last.Name == "" {
		return nil
	}
	n, err := d.b.owner(ctx, last.ID)
	if err != nil {
		return nil
	}
	return n
}

// find finds a file system that the caller may use.
func (d *fileDoor) find(ctx context.Context, name string) (catalog.Medium, error) {
	name, _, _ = strings.Cut(name, "@")
	rec, err := d.b.s.volumes.findAny(ctx, name)
	if who := api.CallerOf(ctx); err == nil && !who.Root {
		err = rights{d.b, who.Name}.mine("file system", name, rec.Owner)
	}
	return rec, err
}

// VisitFiles implements webfiles.Backend.
func (d *fileDoor) VisitFiles(ctx context.Context, name string, write bool) (webfiles.Stay, error) {
	if _, err := d.find(ctx, name); err != nil {
		return webfiles.Stay{}, err
	}
	if write && strings.Contains(name, "@") {
		return webfiles.Stay{}, api.WithHint(fmt.Errorf("%s: a version never changes: %w", name, atoll.ErrReadOnly), "clone it, or write to the file system itself")
	}
	s, err := d.b.s.volumes.visit(ctx, catalog.KindFS, name)
	if err != nil {
		return webfiles.Stay{}, err
	}
	f, ok := s.tenant.(*fs.FS)
	if !ok {
		err := s.tenant.Err()
		s.leave()
		return webfiles.Stay{}, fmt.Errorf("open file system %s: %w", name, cmpErr(err, atoll.ErrUnavailable))
	}
	return webfiles.Stay{FS: f, Leave: s.leave}, nil
}

// FileSystems implements webfiles.Backend.
func (d *fileDoor) FileSystems(ctx context.Context) ([]webfiles.Medium, error) {
	var out []webfiles.Medium
	who := api.CallerOf(ctx)
	err := d.b.s.volumes.eachOf(ctx, catalog.KindFS, func(r catalog.Medium) {
		if who.Root || r.Owner == who.Name {
			out = append(out, webfiles.Medium{Name: r.Name, Created: r.Created})
		}
	})
	return out, err
}

// FileVersions implements webfiles.Backend.
func (d *fileDoor) FileVersions(ctx context.Context, name string) ([]webfiles.Version, error) {
	r, err := d.b.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
	if err != nil {
		return nil, err
	}
	var out []webfiles.Version
	for _, v := range slices.Backward(r.Versions) {
		if v.Deleting || v.Internal {
			continue
		}
		x := webfiles.Version{Name: v.Name, Memo: v.Memo, Time: v.Time.AsTime()}
		if x.Name == "" {
			x.Name = strconv.FormatUint(v.Number, 10)
		}
		out = append(out, x)
	}
	return out, nil
}
