package files

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
)

// Do sends a request to a server: address is escaped and begins with a slash, size is
// that of the body, -1 if it is not known. Its errors, also those that the server tells,
// are of atoll's kinds. What a body's method Trailer returns, if it has one, is sent after it.
type Do func(ctx context.Context, method, address string, h http.Header, body io.Reader, size int64) (*http.Response, error)

// Tree is a file system, or a version of one, on a server. It may be used concurrently.
type Tree struct {
	do   Do
	name string
}

// At returns the tree NAME or NAME@VERSION; nothing is asked of the server yet.
func At(do Do, name string) *Tree { return &Tree{do, name} }

// Name returns what the tree was named by.
func (t *Tree) Name() string { return t.name }

// Attrs is what a file shall be like. Zero values leave it to the server.
type Attrs struct {
	Mode  *uint32 // POSIX's permissions
	Time  time.Time
	Owner *[2]uint32 // user and group
}

func (a Attrs) header() http.Header {
	h := http.Header{}
	if a.Mode != nil {
		h.Set(HeaderMode, strconv.FormatUint(uint64(*a.Mode), 8))
	}
	if !a.Time.IsZero() {
		h.Set(HeaderTime, a.Time.UTC().Format(time.RFC3339Nano))
	}
	if a.Owner != nil {
		h.Set(HeaderOwner, fmt.Sprintf("%d:%d", a.Owner[0], a.Owner[1]))
	}
	return h
}

// call sends a request whose answer has no body that matters.
func (t *Tree) call(ctx context.Context, method, p, query string, h http.Header, body []byte) error {
	var r io.Reader
	if body != nil {
		r = bytes.NewReader(body)
	}
	resp, err := t.do(ctx, method, t.address(p, query), h, r, int64(len(body)))
	if err != nil {
		return err
	}
	return drain(resp)
}

func (t *Tree) address(p, query string) string {
	a := Address(t.name, p)
	if query != "" {
		a += "?" + query
	}
	return a
}

// drain ends an answer so that its connection can be used again.
func drain(resp *http.Response) error {
	_, err := io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<20))
	return errors.Join(err, resp.Body.Close())
}

// object asks for one JSON object.
func object[T any](ctx context.Context, t *Tree, p, query string) (v T, err error) {
	return answered[T](ctx, t, http.MethodGet, p, query)
}

// answered returns the JSON object that a request is answered with.
func answered[T any](ctx context.Context, t *Tree, method, p, query string) (v T, err error) {
	resp, err := t.do(ctx, method, t.address(p, query), nil, nil, 0)
	if err != nil {
		return v, err
	}
	if err := json.NewDecoder(resp.Body).Decode(&v); err != nil {
		return v, errors.Join(cut(t.name, p, err), resp.Body.Close())
	}
	return v, drain(resp)
}

// cut is the error of an answer that ended in the middle.
func cut(name, p string, err error) error {
	return fmt.Errorf("answer about %s:/%s: %v: %w", name, Clean(p), err, atoll.ErrUnreachable)
}

// lines yields the JSON objects of an answer. The last line is empty: without it the
// answer was cut short.
func lines[T any](ctx context.Context, t *Tree, p, query string) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		resp, err := t.do(ctx, http.MethodGet, t.address(p, query), nil, nil, 0)
		if err != nil {
			yield(nil, err)
			return
		}
		defer func() { _ = resp.Body.Close() }() // read to its end, or not wanted
		for dec := json.NewDecoder(resp.Body); ; {
			l, err := nextLine[T](dec, progress.From(ctx))
			if err != nil {
				yield(nil, cmp.Or(ctx.Err(), cut(t.name, p, err)))
				return
			}
			if l.Done || !yield(l.V, nil) {
				return
			}
		}
	}
}

type line[T any] struct {
	V        *T     `json:"v"`
	Done     bool   `json:"done"`
	Progress string `json:"progress"`
}

// nextLine returns the next line that is not a report of progress.
func nextLine[T any](dec *json.Decoder, meter *progress.Meter) (line[T], error) {
	defer meter.Await()()
	for {
		var l line[T]
		if err := dec.Decode(&l); err != nil || l.Progress == "" {
			return l, err
		}
		meter.Relay(progress.Parse(l.Progress))
	}
}

// Stat tells what is at a path. Symbolic links are not followed at its end.
func (t *Tree) Stat(ctx context.Context, p string) (Entry, error) {
	e, err := object[Entry](ctx, t, p, "stat")
	e.unpack()
	return e, err
}

// Follow is Stat of what a symbolic link leads to.
func (t *Tree) Follow(ctx context.Context, p string) (Entry, error) {
	e, err := object[Entry](ctx, t, p, "stat=follow")
	e.unpack()
	return e, err
}

// List yields what a directory has, or with deep everything below it, directories
// before what is in them. An error is the last thing it yields.
func (t *Tree) List(ctx context.Context, p string, deep bool) iter.Seq2[Entry, error] {
	query := "list"
	if deep {
		query = "list=all"
	}
	return func(yield func(Entry, error) bool) {
		for e, err := range lines[Entry](ctx, t, p, query) {
			if err != nil {
				yield(Entry{}, err)
				return
			}
			e.unpack()
			if !yield(*e, nil) {
				return
			}
		}
	}
}

// Diff yields the paths below p that differ from an older version.
func (t *Tree) Diff(ctx context.Context, p, version string) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for c, err := range lines[Change](ctx, t, p, "diff="+url.QueryEscape(version)) {
			if err != nil {
				yield(Change{}, err)
				return
			}
			if c.RawPath != nil {
				c.Path = string(c.RawPath)
			}
			if !yield(*c, nil) {
				return
			}
		}
	}
}

// Usage tells what a file, or everything below a directory, takes.
func (t *Tree) Usage(ctx context.Context, p string) (Usage, error) {
	return object[Usage](ctx, t, p, "usage")
}

// Quota returns the quota of a directory or, if user is not "", of the user of that
// number, and what is used of it.
func (t *Tree) Quota(ctx context.Context, p, user string) (Quota, error) {
	return object[Quota](ctx, t, p, "quota&user="+url.QueryEscape(user))
}

// SetQuota sets what Quota returns; without bounds there is none any more.
func (t *Tree) SetQuota(ctx context.Context, p, user string, q Quota) error {
	query := fmt.Sprintf("quota&user=%s&bytes=%d&files=%d", url.QueryEscape(user), q.Bytes, q.Files)
	return t.call(ctx, http.MethodPatch, p, query, nil, nil)
}

// Trash tells for how long the file system keeps what is removed.
func (t *Tree) Trash(ctx context.Context) (Trash, error) { return object[Trash](ctx, t, "", "trash") }

// SetTrash sets for how many days that is; 0 keeps nothing. It needs a confirmation if kept files would go sooner.
func (t *Tree) SetTrash(ctx context.Context, days int) (Trash, error) {
	return answered[Trash](ctx, t, http.MethodPatch, "", fmt.Sprintf("trash&days=%d", days))
}

// PutBack puts back what was removed in an hour, a directory of the trash.
func (t *Tree) PutBack(ctx context.Context, hour string) (Trash, error) {
	return answered[Trash](ctx, t, http.MethodPatch, "", "trash&back="+url.QueryEscape(hour))
}

// Open returns the bytes of a file from an offset on; n < 0 for all.
func (t *Tree) Open(ctx context.Context, p string, off, n int64) (io.ReadCloser, error) {
	if n == 0 {
		return io.NopCloser(strings.NewReader("")), nil
	}
	h := http.Header{}
	switch {
	case n > 0:
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	case off > 0:
		h.Set("Range", fmt.Sprintf("bytes=%d-", off))
	}
	resp, err := t.do(ctx, http.MethodGet, t.address(p, ""), h, nil, 0)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// ReadPiece reads up to PieceBytes of a file and verifies their checksum. With an etag
// it is ErrConflict when the file is not the same any more.
func (t *Tree) ReadPiece(ctx context.Context, p string, buf []byte, off int64, etag string) error {
	h := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", off, off+int64(len(buf))-1)}, "Want-Content-Digest": {"crc32c=1"}}
	if etag != "" {
		h.Set("If-Match", etag)
	}
	resp, err := t.do(ctx, http.MethodGet, t.address(p, ""), h, nil, 0)
	if err != nil {
		return err
	}
	_, err = io.ReadFull(resp.Body, buf)
	if err != nil {
		return errors.Join(cut(t.name, p, err), resp.Body.Close())
	}
	want, ok := ParseDigest(resp.Header.Get("Content-Digest"))
	if !ok || want != Sum(buf) {
		return errors.Join(fmt.Errorf("%s:/%s at %d: the checksum does not fit: %w", t.name, Clean(p), off, atoll.ErrCorrupt), resp.Body.Close())
	}
	return drain(resp)
}

// Sums returns the checksum of each piece of a file as it is stored.
func (t *Tree) Sums(ctx context.Context, p string) ([]uint32, error) {
	return object[[]uint32](ctx, t, p, "sums")
}

// Put makes a file of what r gives, or replaces the one that is there, at one moment and
// durably; size is -1 if it is not known.
func (t *Tree) Put(ctx context.Context, p string, r io.Reader, size int64, a Attrs) error {
	h := a.header()
	if b, ok := r.(*bytes.Reader); ok {
		buf := make([]byte, b.Len())
		n, _ := b.ReadAt(buf, b.Size()-int64(b.Len())) // cannot fail
		h.Set("Content-Digest", Digest(Sum(buf[:n])))
	} else if size < 0 {
		r = &summed{r: r, trailer: http.Header{"Content-Digest": nil}}
	}
	resp, err := t.do(ctx, http.MethodPut, t.address(p, "parents"), h, r, size)
	if err != nil {
		return err
	}
	return drain(resp)
}

// WritePiece writes a part of a file, durably. The file is made if it is not there.
func (t *Tree) WritePiece(ctx context.Context, p string, buf []byte, off int64) error {
	h := http.Header{"Content-Range": {fmt.Sprintf("bytes %d-%d/*", off, off+int64(len(buf))-1)}, "Content-Digest": {Digest(Sum(buf))}}
	return t.call(ctx, http.MethodPatch, p, "", h, buf)
}

// Symlink makes a symbolic link, also in the place of one that is there.
func (t *Tree) Symlink(ctx context.Context, p, target string, a Attrs) error {
	h := a.header()
	h.Set(HeaderType, TypeSymlink)
	return t.call(ctx, http.MethodPut, p, "parents", h, []byte(target))
}

// Mkdir makes a directory, with parents also those above it; then it is no error if it
// is there.
func (t *Tree) Mkdir(ctx context.Context, p string, a Attrs, parents bool) error {
	query := ""
	if parents {
		query = "parents"
	}
	return t.call(ctx, "MKCOL", p, query, a.header(), nil)
}

// SetAttrs changes what a file or directory is like.
func (t *Tree) SetAttrs(ctx context.Context, p string, a Attrs) error {
	return t.call(ctx, http.MethodPatch, p, "", a.header(), nil)
}

// Move renames, durably, after all bytes of the file are durable. A file of the new name
// is replaced only if replace is set.
func (t *Tree) Move(ctx context.Context, from, to string, replace bool, a Attrs) error {
	h := a.header()
	h.Set("Destination", Address(t.name, to))
	if !replace {
		h.Set("Overwrite", "F")
	}
	return t.call(ctx, "MOVE", from, "", h, nil)
}

// MoveTo is Move to a path of any file system. In another one it makes a copy, and then removes
// the original.
func (t *Tree) MoveTo(ctx context.Context, from string, to *Tree, p string, replace bool) error {
	h := http.Header{"Destination": {Address(to.name, p)}}
	if !replace {
		h.Set("Overwrite", "F")
	}
	return t.call(ctx, "MOVE", from, "", h, nil)
}

// CopyTo copies a file or a whole directory to a path of a file system, inside the
// server. What is there of the same names is replaced.
func (t *Tree) CopyTo(ctx context.Context, from string, to *Tree, p string) error {
	return t.call(ctx, "COPY", from, "", http.Header{"Destination": {Address(to.name, p)}}, nil)
}

// Remove removes a file or an empty directory, with all also what is in it.
func (t *Tree) Remove(ctx context.Context, p string, all bool) error {
	query := ""
	if all {
		query = "all"
	}
	return t.call(ctx, http.MethodDelete, p, query, nil, nil)
}

// Do returns how the tree's server is asked.
func (t *Tree) Do() Do { return t.do }
