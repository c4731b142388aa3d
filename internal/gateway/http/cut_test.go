package http

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A download that is interrupted leaves what was there, and the next one goes on with it.
func TestDownloadGoesOn(t *testing.T) {
	tiertest.Standard(t)
	c, _ := serve(t)
	tree, dir := files.At(c.Do, "now"), t.TempDir()
	text := bytes.Repeat([]byte("0123456789abcdef"), 2*files.PieceBytes/16+7)
	no(t, tree.Put(t.Context(), "x", bytes.NewReader(text), int64(len(text)), files.Attrs{}))
	to := filepath.Join(dir, "x")
	no(t, os.WriteFile(to, []byte("old"), 0o644))
	for _, when := range []string{"before the first piece", "after it"} {
		ctx, cancel := context.WithCancel(t.Context())
		o := files.CopyOptions{Workers: 1, Add: func(int64) { cancel() }}
		if when == "before the first piece" {
			o.Begin = func(string, int64) { cancel() }
		}
		_, err := files.Download(ctx, tree, "x", to, o)
		cancel()
		if got, _ := os.ReadFile(to); !errors.Is(err, context.Canceled) || string(got) != "old" {
			t.Fatalf("interrupted %s: %v, and the file has %d bytes", when, err, len(got))
		}
	}
	done, err := files.Download(t.Context(), tree, "x", to, files.CopyOptions{})
	no(t, err)
	if got, _ := os.ReadFile(to); !bytes.Equal(got, text) || done.Resumed != files.PieceBytes {
		t.Errorf("the next time %+v, and the file has %d bytes", done, len(got))
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 1 {
		t.Errorf("left behind %v, %v", list, err)
	}
}

// An upload that is interrupted leaves what was there.
func TestUploadInterrupted(t *testing.T) {
	c, _ := serve(t)
	tree, src := files.At(c.Do, "now"), filepath.Join(t.TempDir(), "x")
	no(t, tree.Put(t.Context(), "x", strings.NewReader("old"), 3, files.Attrs{}))
	no(t, os.WriteFile(src, make([]byte, files.PieceBytes+1), 0o644))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := files.Upload(ctx, src, tree, "x", files.CopyOptions{Workers: 1, Add: func(int64) { cancel() }})
	if got := read(t, tree, "x"); !errors.Is(err, context.Canceled) || got != "old" {
		t.Errorf("%v, and the file has %d bytes", err, len(got))
	}
}

// An upload whose final MOVE gets no reply succeeds if, and only if, the file was moved.
func TestUploadLosesLastReply(t *testing.T) {
	tiertest.Standard(t)
	c, _ := serve(t)
	tree, src := files.At(c.Do, "now"), filepath.Join(t.TempDir(), "x")
	no(t, os.WriteFile(src, make([]byte, files.PieceBytes+1), 0o644))
	for ran, want := range map[string]error{"MOVE": nil, nethttp.MethodDelete: atoll.ErrNotExist} {
		no(t, tree.Put(t.Context(), "x", strings.NewReader("old"), 3, files.Attrs{}))
		lost := false
		do := func(ctx context.Context, method, address string, h nethttp.Header, body io.Reader, size int64) (*nethttp.Response, error) {
			if method != "MOVE" || lost {
				return c.Do(ctx, method, address, h, body, size)
			}
			lost = true
			resp, err := c.Do(ctx, ran, address, h, body, size)
			if err != nil {
				return nil, err
			}
			return nil, errors.Join(atoll.ErrUnreachable, resp.Body.Close())
		}
		_, err := files.Upload(t.Context(), src, files.At(do, "now"), "x", files.CopyOptions{})
		replaced := read(t, tree, "x") != "old"
		if !errors.Is(err, want) || replaced != (want == nil) {
			t.Errorf("after %s: %v, want %v; replaced: %t", ran, err, want, replaced)
		}
	}
}

// A body of unknown length that lacks its end replaces nothing.
func TestPutCutOff(t *testing.T) {
	c, url := serve(t)
	tree := files.At(c.Do, "now")
	no(t, tree.Put(t.Context(), "f", strings.NewReader("good"), 4, files.Attrs{}))
	for _, body := range []string{"3\r\nbad\r\n", "5\r\nbad"} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		no(t, err)
		_, err = fmt.Fprintf(conn, "PUT /fs/now:/f HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%s", body)
		no(t, errors.Join(err, conn.(*net.TCPConn).CloseWrite()))
		if resp, err := nethttp.ReadResponse(bufio.NewReader(conn), nil); err == nil && resp.StatusCode < 400 {
			t.Errorf("%q is answered with %s", body, resp.Status)
		}
		no(t, conn.Close())
		if got := read(t, tree, "f"); got != "good" || !slices.Equal(names(t, tree, ""), []string{"f"}) {
			t.Fatalf("after %q the file has %q", body, got)
		}
	}
}
