package http

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// garbled is a body in which every x has become a y on its way.
type garbled struct{ io.ReadCloser }

func (g garbled) Read(p []byte) (int, error) {
	n, err := g.ReadCloser.Read(p)
	copy(p, bytes.ReplaceAll(p[:n], []byte("x"), []byte("y")))
	return n, err
}

// What goes through pipes is verified in both directions, also when a server passes it on.
func TestPipes(t *testing.T) {
	tiertest.Standard(t)
	c, _ := serve(t)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	text := make([]byte, 2*files.PieceBytes+5)
	rand.NewChaCha8([32]byte{}).Read(text)
	for _, text := range [][]byte{nil, text} {
		done, err := files.UploadFrom(ctx, bytes.NewReader(text), tree, "f", files.CopyOptions{Verify: true})
		var got bytes.Buffer
		no(t, errors.Join(err, files.DownloadTo(ctx, tree, "f", &got, files.CopyOptions{Workers: 2})))
		if done.Bytes != int64(len(text)) || !bytes.Equal(got.Bytes(), text) {
			t.Fatalf("of %d bytes %d went and %d came back", len(text), done.Bytes, got.Len())
		}
	}
	between := httptest.NewServer(nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		r.Body = garbled{r.Body}
		c.ProxyOr(w, r, func(err error) { api.WriteError(w, nethttp.StatusServiceUnavailable, err) })
	}))
	defer between.Close()
	far, err := api.NewClient(between.URL, api.Credential{}, nil)
	no(t, err)
	defer far.Close()
	for _, x := range []struct {
		text string
		want error
	}{{"good", nil}, {"xxx", atoll.ErrCorrupt}} {
		_, err := files.UploadFrom(ctx, strings.NewReader(x.text), files.At(far.Do, "now"), "f", files.CopyOptions{})
		if got := read(t, tree, "f"); !errors.Is(err, x.want) || got != "good" {
			t.Errorf("%s: %v, and the file has %q", x.text, err, got)
		}
	}
	no(t, tree.Put(ctx, "f", strings.NewReader("xxx"), 3, files.Attrs{}))
	do := func(ctx context.Context, method, address string, h nethttp.Header, body io.Reader, size int64) (*nethttp.Response, error) {
		resp, err := c.Do(ctx, method, address, h, body, size)
		if err == nil && h.Get("Range") != "" {
			resp.Body = garbled{resp.Body}
		}
		return resp, err
	}
	var got bytes.Buffer
	if err := files.DownloadTo(ctx, files.At(do, "now"), "f", &got, files.CopyOptions{}); !errors.Is(err, atoll.ErrCorrupt) || got.Len() > 0 {
		t.Errorf("what was garbled gives %q, %v", &got, err)
	}
}

// Copies from a pipe and within the server are read back if that is wanted.
func TestVerify(t *testing.T) {
	tiertest.Standard(t)
	c, _ := serve(t)
	ctx, tree, o := t.Context(), files.At(c.Do, "now"), files.CopyOptions{Verify: true}
	no(t, errors.Join(tree.Put(ctx, "a/b/f", strings.NewReader("good"), 4, files.Attrs{}), tree.Symlink(ctx, "a/link", "none", files.Attrs{})))
	_, err := files.Within(ctx, tree, "a", tree, "copy", o)
	no(t, err)
	spoiled := files.At(func(ctx context.Context, method, address string, h nethttp.Header, body io.Reader, size int64) (*nethttp.Response, error) {
		if strings.HasSuffix(address, "copy/b/f?sums") {
			if err := tree.WritePiece(ctx, "copy/b/f", []byte("f"), 0); err != nil {
				return nil, err
			}
		}
		return c.Do(ctx, method, address, h, body, size)
	}, "now")
	_, whole := files.Within(ctx, tree, "a", spoiled, "copy", o)
	_, one := files.Within(ctx, tree, "a/b/f", spoiled, "copy/b/f", o)
	_, piped := files.UploadFrom(ctx, strings.NewReader("good"), spoiled, "copy/b/f", o)
	for what, err := range map[string]error{"a directory": whole, "a file": one, "a pipe": piped} {
		if !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("the spoiled copy of %s: %v", what, err)
		}
	}
}

// What is no file is left out of a directory, and refused when it is named.
func TestCopyLeavesOut(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree, src, dst := t.Context(), files.At(c.Do, "now"), t.TempDir(), t.TempDir()
	no(t, errors.Join(syscall.Mkfifo(filepath.Join(src, "fifo"), 0o644), os.WriteFile(filepath.Join(src, "g"), nil, 0o644)))
	var left []string
	o := files.CopyOptions{Skip: func(p string) { left = append(left, p) }}
	_, err := files.Upload(ctx, src, tree, "", o)
	no(t, err)
	mount := b.now.Attach(fs.ClientOptions{})
	defer mount.Close()
	_, err = mount.Make(fs.Root, "socket", fs.Make{Mode: syscall.S_IFSOCK | 0o644})
	no(t, err)
	_, err = files.Download(ctx, tree, "", dst, o)
	no(t, err)
	if list, _ := os.ReadDir(dst); len(list) != 1 || !slices.Equal(left, []string{src + "/fifo", "now:/socket"}) {
		t.Errorf("copied %v, left out %q", list, left)
	}
	_, up := files.Upload(ctx, src+"/fifo", tree, "fifo", o)
	_, down := files.Download(ctx, tree, "socket", dst+"/socket", o)
	if !errors.Is(up, atoll.ErrUnsupported) || !errors.Is(down, atoll.ErrUnsupported) {
		t.Errorf("named: %v; %v", up, down)
	}
}
