package http

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func no(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shelf is a backend with two file systems: now, and what it was, as now@old.
type shelf struct{ now, old *fs.FS }

func (s *shelf) VisitFiles(_ context.Context, name string, write bool) (Stay, error) {
	leave := func() {}
	switch {
	case name == "now":
		return Stay{FS: s.now, Leave: leave, ID: 1}, nil
	case name == "now@old" && !write:
		return Stay{FS: s.old, Leave: leave, ID: 1}, nil
	case name == "now@old":
		return Stay{}, atoll.ErrReadOnly
	}
	return Stay{}, fmt.Errorf("file system %q: %w", name, atoll.ErrNotExist)
}

func (s *shelf) VisitSource(ctx context.Context, name string, write bool) (Stay, files.Do, error) {
	stay, err := s.VisitFiles(ctx, name, write)
	return stay, nil, err
}

func (s *shelf) FileSystems(context.Context) ([]Medium, error) {
	return []Medium{{"now", time.Now()}}, nil
}

func (s *shelf) IsFileSystem(_ context.Context, name string) (bool, error) { return name == "now", nil }

func (s *shelf) KeepOpen(context.Context, atoll.MediumID, func()) (func(), error) {
	return func() {}, nil
}

func (s *shelf) FileVersions(context.Context, string) ([]Version, error) {
	return []Version{{Name: "old", Time: time.Now(), Memo: "first"}}, nil
}

// serve starts a gateway and returns a client and its address.
func serve(t *testing.T) (*api.Client, string) {
	t.Helper()
	return serveShelf(t, &shelf{})
}

// serveShelf is serve for who needs the file systems, too.
func serveShelf(t *testing.T, b *shelf) (*api.Client, string) {
	t.Helper()
	open := func(name string) *fs.FS {
		v := fstest.New(t, mediumtest.NewCluster(t, 3))
		f, err := fs.Open(t.Context(), v.Volume, fs.Options{})
		no(t, err)
		t.Cleanup(func() {
			no(t, f.Check(context.Background()))
			no(t, f.Close(context.Background()))
			v.Close()
		})
		return f
	}
	b.now, b.old = open("now"), open("old")
	g := New(b, slog.New(slog.DiscardHandler))
	s := httptest.NewServer(nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		user, _, isUser := r.BasicAuth() // root gives no name
		g.ServeHTTP(w, r.WithContext(api.WithCaller(r.Context(), api.Caller{Name: user, Root: !isUser})))
	}))
	c, err := api.NewClient(s.URL, api.Credential{}, nil)
	no(t, err)
	t.Cleanup(func() {
		c.Close()
		s.Close()
	})
	return c, s.URL
}

func read(t *testing.T, tree *files.Tree, p string) string {
	t.Helper()
	r, err := tree.Open(t.Context(), p, 0, -1)
	no(t, err)
	b, err := io.ReadAll(r)
	no(t, errors.Join(err, r.Close()))
	return string(b)
}

func names(t *testing.T, tree *files.Tree, p string) (out []string) {
	t.Helper()
	for e, err := range tree.List(t.Context(), p, true) {
		no(t, err)
		out = append(out, e.Path)
	}
	slices.Sort(out)
	return out
}

func TestFilesOverHTTP(t *testing.T) {
	c, _ := serve(t)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	when := time.Date(2024, 5, 6, 7, 8, 9, 123456789, time.UTC)
	mode := uint32(0o750)
	no(t, tree.Put(ctx, "a/b/hello.txt", strings.NewReader("hello"), 5, files.Attrs{Mode: &mode, Time: when}))
	if got := read(t, tree, "a/b/hello.txt"); got != "hello" {
		t.Fatalf("read %q", got)
	}
	e, err := tree.Stat(ctx, "a/b/hello.txt")
	no(t, err)
	if e.Size != 5 || e.Mode != "0750" || !e.Time.Equal(when) || e.Type != files.TypeFile {
		t.Fatalf("it is %+v", e)
	}
	no(t, tree.Put(ctx, "a/b/hello.txt", strings.NewReader("hello, world"), -1, files.Attrs{}))
	r, err := tree.Open(ctx, "a/b/hello.txt", 7, 3)
	no(t, err)
	part, err := io.ReadAll(r)
	no(t, errors.Join(err, r.Close()))
	if string(part) != "wor" {
		t.Fatalf("a range is %q", part)
	}
	raw := "odd \xff?#%&name"
	no(t, tree.Put(ctx, raw, strings.NewReader("x"), 1, files.Attrs{}))
	no(t, tree.Symlink(ctx, "link", "a/../a/b", files.Attrs{}))
	no(t, tree.Symlink(ctx, "out", "/../../etc/passwd", files.Attrs{}))
	no(t, tree.Symlink(ctx, "loop", "loop", files.Attrs{}))
	if got := read(t, tree, "link/hello.txt"); got != "hello, world" {
		t.Fatalf("through a link: %q", got)
	}
	if got := names(t, tree, ""); !slices.Equal(got, []string{"a", "a/b", "a/b/hello.txt", "link", "loop", raw, "out"}) {
		t.Fatalf("the tree has %q", got)
	}
	for p, want := range map[string]error{"out": atoll.ErrNotExist, "loop/x": atoll.ErrInvalid, "a/none": atoll.ErrNotExist, "a/b/hello.txt/x": atoll.ErrInvalid} {
		if _, err := tree.Open(ctx, p, 0, -1); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", p, err, want)
		}
	}
	no(t, tree.Mkdir(ctx, "d", files.Attrs{}, false))
	if err := tree.Mkdir(ctx, "d", files.Attrs{}, false); !errors.Is(err, atoll.ErrExist) {
		t.Errorf("a directory twice: %v", err)
	}
	no(t, tree.Move(ctx, "a/b/hello.txt", "d/moved", false, files.Attrs{}))
	if err := tree.Move(ctx, "d/moved", "link", false, files.Attrs{}); !errors.Is(err, atoll.ErrExist) {
		t.Errorf("moved over a name: %v", err)
	}
	if err := tree.Remove(ctx, "d", false); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("removed a full directory: %v", err)
	}
	u, err := tree.Usage(ctx, "d")
	no(t, err)
	if u.Files != 1 || u.Size != 12 {
		t.Errorf("usage %+v", u)
	}
	no(t, tree.SetQuota(ctx, "d", "", files.Quota{Files: 1}))
	if err := tree.Put(ctx, "d/more", strings.NewReader("x"), 1, files.Attrs{}); !errors.Is(err, atoll.ErrNoSpace) {
		t.Errorf("a file beyond the quota: %v", err)
	}
	if q, err := tree.Quota(ctx, "d", ""); err != nil || q.Files != 1 || q.Used.Size != 12 {
		t.Errorf("quota %+v, %v", q, err)
	}
	no(t, tree.Remove(ctx, "d", true))
	found, err := tree.Glob(ctx, "l*")
	no(t, err)
	if !slices.Equal(found, []string{"link", "loop"}) {
		t.Errorf("glob found %q", found)
	}
}

func TestConditionsAndTricks(t *testing.T) {
	c, url := serve(t)
	no(t, files.At(c.Do, "now").Put(t.Context(), "f", strings.NewReader("one"), 3, files.Attrs{}))
	call := func(method, address, body string, h ...string) *nethttp.Response {
		t.Helper()
		req, err := nethttp.NewRequest(method, url, strings.NewReader(body))
		no(t, err)
		req.URL.Opaque = address
		for i := 0; i < len(h); i += 2 {
			req.Header.Set(h[i], h[i+1])
		}
		resp, err := nethttp.DefaultTransport.RoundTrip(req)
		no(t, err)
		b, err := io.ReadAll(resp.Body)
		no(t, errors.Join(err, resp.Body.Close()))
		resp.Status = string(b)
		return resp
	}
	defer nethttp.DefaultClient.CloseIdleConnections()
	tag := call("GET", "/fs/now:/f", "").Header.Get("ETag")
	for _, x := range []struct {
		method, address string
		h               []string
		want            int
	}{
		{"GET", "/fs/now:/f", []string{"If-None-Match", tag}, 304},
		{"PUT", "/fs/now:/f", []string{"If-None-Match", "*"}, 412},
		{"PUT", "/fs/now:/f", []string{"If-Match", `"other"`}, 412},
		{"PUT", "/fs/now:/f", []string{"If-Match", tag}, 204},
		{"GET", "/fs/now:/f", []string{"If-None-Match", tag}, 200},
		{"PUT", "/fs/now:/f", []string{"Content-Digest", files.Digest(1)}, 500},
		{"GET", "/fs/now:/..%2f..%2fetc", nil, 400},
		{"GET", "/fs/now:/%2e%2e/x", nil, 400},
		{"GET", "/fs/now:/a%00b", nil, 400},
		{"GET", "/fs/now:/a//b", nil, 400},
		{"GET", "/fs/none:/f", nil, 404},
		{"GET", "/fs/none:/f", []string{"Accept", "text/html"}, 404},
		{"PUT", "/fs/now:/" + strings.Repeat("x", 256), nil, 413},
		{"PUT", "/fs/now:/" + strings.Repeat("x", 255), nil, 201},
		{"PUT", "/fs/now@old:/f", nil, 403},
		{"PUT", "/fs/now:/no/f", nil, 404},
		{"DELETE", "/fs/now:/", nil, 400},
		{"BREW", "/fs/now:/", nil, 501},
		{"GET", "/fs/", nil, 200},
	} {
		if got := call(x.method, x.address, "two", x.h...); got.StatusCode != x.want {
			t.Errorf("%s %s %q: %d, want %d: %s", x.method, x.address, x.h, got.StatusCode, x.want, got.Status)
		}
	}
	page := call("GET", "/fs/now:/", "", "Accept", "text/html")
	for _, want := range []string{`href="/fs/now:/f"`, "3 B", "old (first)", `href="/fs/now@old:/"`} {
		if !strings.Contains(page.Status, want) {
			t.Errorf("the page has no %s:\n%s", want, page.Status)
		}
	}
	if file := call("GET", "/fs/now:/f", ""); file.Header.Get("Content-Security-Policy") != "sandbox" || file.Status != "two" {
		t.Errorf("a file comes as %q with %v", file.Status, file.Header)
	}
}

// same fails unless two local trees are equal in names, bytes, modes and times.
func same(t *testing.T, a, b string) {
	t.Helper()
	list := func(dir string) (out []string) {
		no(t, filepath.Walk(dir, func(p string, st os.FileInfo, err error) error {
			no(t, err)
			rel, _ := filepath.Rel(dir, p)
			sum := uint32(0)
			if st.Mode().IsRegular() {
				text, err := os.ReadFile(p)
				no(t, err)
				sum = files.Sum(text)
			}
			to, _ := os.Readlink(p)
			if to == "" {
				to = st.ModTime().String()
			}
			out = append(out, fmt.Sprint(rel, st.Mode(), sum, to))
			return nil
		}))
		return out
	}
	x, y := list(a), list(b)
	if !slices.Equal(x, y) {
		t.Fatalf("trees differ:\n%s\n\n%s", strings.Join(x, "\n"), strings.Join(y, "\n"))
	}
}

func TestCopyOfTrees(t *testing.T) {
	tiertest.Standard(t)
	c, _ := serve(t)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	src, rng := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	write := func(name string, n int) {
		p := filepath.Join(src, name)
		no(t, os.MkdirAll(filepath.Dir(p), 0o755))
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		no(t, os.WriteFile(p, b, 0o640))
	}
	for i := range 40 {
		write(fmt.Sprintf("d%d/f%d", i%5, i), i*300)
	}
	write("empty", 0)
	write("large", 2*files.PieceBytes+12345)
	no(t, os.Symlink("d1/f1", filepath.Join(src, "link")))
	no(t, os.Chmod(filepath.Join(src, "d3"), 0o555))
	no(t, os.Chtimes(filepath.Join(src, "d2"), time.Time{}, time.Unix(1e9, 5000)))
	done, err := files.Upload(ctx, src, tree, "copy", files.CopyOptions{Verify: true})
	no(t, err)
	if done.Files != 43 || done.Same != 0 {
		t.Fatalf("copied %+v", done)
	}
	if done, err = files.Upload(ctx, src, tree, "copy", files.CopyOptions{Verify: true}); err != nil || done.Files != 0 || done.Same != 43 {
		t.Fatalf("the second time %+v, %v", done, err)
	}
	dst := filepath.Join(t.TempDir(), "back")
	done, err = files.Download(ctx, tree, "copy", dst, files.CopyOptions{Verify: true})
	no(t, err)
	same(t, src, dst)

	// Within the server, to another place.
	no(t, tree.CopyTo(ctx, "copy", tree, "twin/of/it"))
	if err := tree.CopyTo(ctx, "twin", tree, "twin/of/x"); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("copied into itself: %v", err)
	}
	again := filepath.Join(t.TempDir(), "again")
	_, err = files.Download(ctx, tree, "twin/of/it", again, files.CopyOptions{})
	no(t, err)
	same(t, src, again)
	var changes []string
	for d, err := range tree.Diff(ctx, "twin/of/it/d1", "old") {
		no(t, err)
		changes = append(changes, d.What+" "+d.Path)
	}
	if len(changes) != 9 || changes[0] != "added " {
		t.Errorf("changes %q", changes)
	}
}

// breaking fails every request that has a body from the nth on.
type breaking struct {
	do   files.Do
	left int
}

func (b *breaking) Do(ctx context.Context, method, address string, h nethttp.Header, body io.Reader, size int64) (*nethttp.Response, error) {
	if method == nethttp.MethodPatch {
		if b.left--; b.left < 0 {
			return nil, atoll.ErrDenied
		}
	}
	return b.do(ctx, method, address, h, body, size)
}

func TestCopyGoesOn(t *testing.T) {
	c, _ := serve(t)
	ctx := t.Context()
	src := filepath.Join(t.TempDir(), "large")
	no(t, os.WriteFile(src, bytes.Repeat([]byte("0123456789abcdef"), 4*files.PieceBytes/16+7), 0o644))
	b := breaking{c.Do, 2}
	if _, err := files.Upload(ctx, src, files.At(b.Do, "now"), "x", files.CopyOptions{Workers: 1}); !errors.Is(err, atoll.ErrDenied) {
		t.Fatalf("a broken copy: %v", err)
	}
	done, err := files.Upload(ctx, src, files.At(c.Do, "now"), "x", files.CopyOptions{Verify: true})
	no(t, err)
	if done.Resumed < 2*files.PieceBytes {
		t.Errorf("sent again what was there: %+v", done)
	}
	if got := names(t, files.At(c.Do, "now"), ""); !slices.Equal(got, []string{"x"}) {
		t.Errorf("left behind %q", got)
	}
}

func TestStatuses(t *testing.T) {
	for _, kind := range atoll.Kinds() {
		if !slices.ContainsFunc(kindStatuses(), func(r kindStatus) bool { return r.kind == kind }) {
			t.Errorf("%v has no status", kind)
		}
	}
}

// Removed files are kept if that is wanted, and come back.
func TestTrashOverHTTP(t *testing.T) {
	c, _ := serve(t)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	if got, err := tree.SetTrash(ctx, 2); err != nil || got.Days != 2 {
		t.Fatalf("kept for %+v, %v", got, err)
	}
	no(t, tree.Put(ctx, "a/b", strings.NewReader("text"), 4, files.Attrs{}))
	no(t, tree.Remove(ctx, "a", true))
	_, err := tree.SetTrash(ctx, 1)
	if loss, ok := errors.AsType[*api.Loss](err); !ok || len(loss.Items) == 0 {
		t.Errorf("a shorter time without a confirmation: %v", err)
	}
	if got, err := tree.Trash(ctx); err != nil || got.Days != 2 {
		t.Errorf("after the refusal, kept for %+v, %v", got, err)
	}
	_, err = tree.SetTrash(api.WithQuestion(ctx, func(*api.Loss) error { return nil }), 1)
	no(t, err)
	if got, err := tree.Trash(ctx); err != nil || got.Days != 1 {
		t.Errorf("after the confirmation, kept for %+v, %v", got, err)
	}
	back := 0
	for e, err := range tree.List(ctx, ".trash", false) {
		no(t, err)
		got, err := tree.PutBack(ctx, e.Path)
		no(t, err)
		back += got.Back
	}
	if back != 2 || read(t, tree, "a/b") != "text" {
		t.Errorf("%d are back", back)
	}
	if _, err := tree.PutBack(ctx, "yesterday"); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("an hour that is none: %v", err)
	}
	if got, err := tree.SetTrash(ctx, 0); err != nil || got.Days != 0 {
		t.Errorf("kept for %+v, %v", got, err)
	}
}

// What is restored from a version has its extended attributes, whether it was still there or not.
func TestRestoreKeepsXattrs(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	old, now := b.old.Attach(fs.ClientOptions{}), b.now.Attach(fs.ClientOptions{})
	defer old.Close()
	defer now.Close()
	dir, err := old.Make(fs.Root, "d", fs.Make{Mode: 0o40755})
	no(t, err)
	file, err := old.Make(dir.Ino, "f", fs.Make{Mode: 0o644})
	no(t, errors.Join(err, old.SetXattr(dir.Ino, "user.path", []byte("d"), 0), old.SetXattr(file.Ino, "user.path", []byte("d/f"), 0)))
	for range 2 {
		no(t, files.At(c.Do, "now@old").CopyTo(t.Context(), "d", files.At(c.Do, "now"), "d"))
		for _, path := range []string{"d", "d/f"} {
			a, err := now.Walk(fs.Root, path)
			no(t, err)
			if v, err := now.GetXattr(a.Ino, "user.path"); string(v) != path {
				t.Errorf("%s has %q, %v", path, v, err)
			}
		}
	}
}
