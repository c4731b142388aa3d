package http

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"mime"
	nethttp "net/http"
	"os"
	"path"
	"time"

	"golang.org/x/net/webdav"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Package webdav reads and writes the XML of PROPFIND and PROPPATCH. Its other methods do not
// serve here: its PUT is not atomic, and it has no shared locks.

// resource is a file or directory as package webdav sees it: its os.FileInfo and its webdav.File.
type resource struct {
	name     string
	dir      bool
	size     int64
	modified time.Time
	etag     string

	properties map[xml.Name]webdav.Property // Package webdav does not compute these properties.
	patch      func([]webdav.Proppatch) ([]webdav.Propstat, error)
	members    []os.FileInfo // Only the members' names are used.
}

var _ interface {
	webdav.File
	webdav.DeadPropsHolder
	webdav.ETager
	webdav.ContentTyper
} = (*resource)(nil)

func (r *resource) Name() string                       { return r.name }
func (r *resource) Size() int64                        { return r.size }
func (r *resource) Mode() os.FileMode                  { return 0 }
func (r *resource) ModTime() time.Time                 { return r.modified }
func (r *resource) IsDir() bool                        { return r.dir }
func (r *resource) Sys() any                           { return nil }
func (r *resource) Stat() (os.FileInfo, error)         { return r, nil }
func (r *resource) Readdir(int) ([]os.FileInfo, error) { return r.members, nil }
func (r *resource) Close() error                       { return nil }
func (r *resource) Read([]byte) (int, error)           { return 0, atoll.ErrUnsupported }
func (r *resource) Write([]byte) (int, error)          { return 0, atoll.ErrUnsupported }
func (r *resource) Seek(int64, int) (int64, error)     { return 0, atoll.ErrUnsupported }

func (r *resource) ETag(context.Context) (string, error) { return r.etag, nil }

func (r *resource) ContentType(context.Context) (string, error) {
	return cmp.Or(mime.TypeByExtension(path.Ext(r.name)), "application/octet-stream"), nil
}

func (r *resource) DeadProps() (map[xml.Name]webdav.Property, error) { return r.properties, nil }

func (r *resource) Patch(p []webdav.Proppatch) ([]webdav.Propstat, error) { return r.patch(p) }

// set gives the resource a property of DAV's namespace, whose value is XML.
func (r *resource) set(local, value string) {
	if r.properties == nil {
		r.properties = map[xml.Name]webdav.Property{}
	}
	r.properties[davName(local)] = webdav.Property{XMLName: davName(local), InnerXML: []byte(value)}
}

// memberName is all that a listing keeps of a directory's member.
type memberName struct {
	os.FileInfo // The embedded interface is always nil.
	name        string
}

func (m memberName) Name() string { return m.name }

// davTree is the webdav.FileSystem of one request: its resource and that one's members.
type davTree struct {
	self   *resource
	member func(name string) (*resource, error) // member returns nil and no error for an unlisted name.

	url  string    // url is the path of self.
	last *resource // last caches a member, because package webdav asks for each repeatedly.
	err  error     // Nothing may be sent once err is set, or package webdav would end the answer as if it were complete.
}

func (t *davTree) find(url string) (*resource, error) {
	if path.Clean(url) == t.url {
		return t.self, nil
	}
	if name := path.Base(url); t.err == nil && (t.last == nil || t.last.name != name) {
		t.last, t.err = t.member(name)
	}
	if t.err == nil && t.last == nil {
		return nil, &os.PathError{Op: "stat", Path: url, Err: os.ErrNotExist} // Package webdav skips this member.
	}
	return t.last, t.err
}

func (t *davTree) Stat(_ context.Context, url string) (os.FileInfo, error) {
	r, err := t.find(url)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (t *davTree) OpenFile(_ context.Context, url string, _ int, _ os.FileMode) (webdav.File, error) {
	return t.find(url)
}

func (*davTree) Mkdir(context.Context, string, os.FileMode) error { return atoll.ErrUnsupported }
func (*davTree) RemoveAll(context.Context, string) error          { return atoll.ErrUnsupported }
func (*davTree) Rename(context.Context, string, string) error     { return atoll.ErrUnsupported }

// multistatus passes on package webdav's answer if that is a Multi-Status, until the tree fails.
type multistatus struct {
	q     *request
	tree  *davTree
	begun bool
}

func (m *multistatus) Header() nethttp.Header { return m.q.w.Header() }

func (m *multistatus) WriteHeader(code int) {
	if code == nethttp.StatusMultiStatus && m.tree.err == nil {
		m.begun = true
		m.q.w.WriteHeader(code)
	}
}

func (m *multistatus) Write(p []byte) (int, error) {
	if m.begun && m.tree.err == nil {
		_, m.tree.err = responseBody{m.q}.Write(p)
	}
	return len(p), m.tree.err
}

// serveTree has package webdav answer the request, whose locks were checked and whose body was read.
func (q *request) serveTree(tree *davTree, depth string, body []byte) error {
	r := q.r.Clone(q.ctx)
	r.Header, r.Body = nethttp.Header{"Depth": {depth}}, io.NopCloser(bytes.NewReader(body))
	tree.url = path.Clean(r.URL.Path)
	tree.self.name = path.Base(tree.url)
	var refused error
	w := &multistatus{q: q, tree: tree}
	h := webdav.Handler{FileSystem: tree, LockSystem: webdav.NewMemLS(), Logger: func(_ *nethttp.Request, err error) { refused = err }}
	h.ServeHTTP(w, r)
	switch {
	case w.begun:
		return begun(errors.Join(tree.err, refused))
	case tree.err != nil:
		return tree.err
	}
	return fmt.Errorf("the body of %s: %v: %w", r.Method, refused, atoll.ErrInvalid)
}
