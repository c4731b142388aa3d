package http

import (
	"errors"
	"io"
	nethttp "net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestIfMatchSeesAMountsLastWrite(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, mount := t.Context(), b.now.Attach(fs.ClientOptions{})
	defer mount.Close()
	checked, err := mount.Make(fs.Root, "f", fs.Make{})
	_, uploadErr := mount.Make(fs.Root, "upload", fs.Make{})
	no(t, errors.Join(err, uploadErr, mount.Write(ctx, checked.Ino, []byte("mount"), 0, false)))
	q := &request{c: mount, r: &nethttp.Request{Header: nethttp.Header{"If-Match": {etag(&checked)}}}}
	if err := q.publish("upload", &place{dir: fs.Root, name: "f", attr: checked, got: true}); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("replacing a file that was written after the check: %v", err)
	}
	if got := read(t, files.At(c.Do, "now"), "f"); got != "mount" {
		t.Errorf("the file has %q", got)
	}
}

func TestPatchOfARemovedFileFails(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	changed := make(chan struct{}, 8)
	mount := b.now.Attach(fs.ClientOptions{Notify: func(fs.Change) { changed <- struct{}{} }})
	defer mount.Close()
	body, send := io.Pipe()
	removed := make(chan error, 1)
	go func() {
		<-changed // The request has made the file, and waits for its body.
		removed <- mount.Unlink(fs.Root, "f")
		_, err := io.Copy(send, strings.NewReader("late"))
		send.CloseWithError(err)
	}()
	_, err := c.Do(t.Context(), "PATCH", files.Address("now", "f"), nethttp.Header{"Content-Range": {"bytes 0-3/*"}}, body, 4)
	no(t, <-removed)
	if !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("a write that nobody can read: %v", err)
	}
}
