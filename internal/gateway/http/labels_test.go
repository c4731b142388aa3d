package http

import (
	"bytes"
	"errors"
	"io"
	nethttp "net/http"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestChangesDuringACopy(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, mount, address := t.Context(), b.now.Attach(fs.ClientOptions{}), files.Address("now", "f")
	defer mount.Close()
	a, err := mount.Make(fs.Root, "f", fs.Make{})
	no(t, errors.Join(err, b.now.BecomeBucket(), mount.Write(ctx, a.Ino, []byte("old"), 0, false)))
	before, err := mount.Object(a.Ino)
	no(t, err)
	copied, err := localSource{request: &request{c: mount}}.object(&before.Attr, func() error { return mount.Write(ctx, a.Ino, []byte("new"), 0, false) })
	after, afterErr := mount.Object(a.Ino)
	no(t, errors.Join(err, afterErr))
	if copied.Stamp == before.Stamp || copied.Stamp == after.Stamp {
		t.Error("a copy that may mix two contents has the stamp of one")
	}

	resp, err := c.Do(ctx, "GET", address+"?stat&move", nethttp.Header{headerTree: {treeRequest}}, nil, 0)
	no(t, err)
	stream, err := io.ReadAll(resp.Body)
	no(t, errors.Join(err, resp.Body.Close()))
	recoded, err := recodeTree(stream)
	if err != nil || !bytes.Equal(recoded, stream) || resp.Header.Get(headerTree) != treeVersion {
		t.Errorf("the request for a tree got %x, %v", stream, err)
	}
	no(t, mount.Relabel(a.Ino, true, func(fs.Object) (string, error) { return "tags", nil }))
	if _, err := c.Do(ctx, "DELETE", address, nethttp.Header{headerTreeSum: resp.Header[headerTreeSum]}, nil, 0); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("removing a source that has new tags: %v", err)
	}
}

func TestReplacementsGainNoPermissions(t *testing.T) {
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00...." + "\x02\x00\x07\x00user" + "\x04\x00\x00\x00...." + "\x10\x00\x07\x00...." + "\x20\x00\x00\x00...."
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree, mount := t.Context(), files.At(c.Do, "now"), b.now.Attach(fs.ClientOptions{})
	defer mount.Close()
	put := func(p string) error { return tree.Put(ctx, p, strings.NewReader("x"), 1, files.Attrs{}) }
	restore := func(p string) error { return files.At(c.Do, "now@old").CopyTo(ctx, p, tree, p) }
	wantPlain := func(p string, mode uint32, change func(string) error) {
		t.Helper()
		no(t, change(p))
		a, err := mount.Walk(fs.Root, p)
		no(t, err)
		names, err := mount.ListXattr(a.Ino)
		if err != nil || slices.ContainsFunc(names, fs.IsACL) || a.Mode&0o777 != mode {
			t.Errorf("%s has the mode %o and %q, %v", p, a.Mode, names, err)
		}
	}
	for range 2 {
		no(t, put("d/f"))
		b.now, b.old = b.old, b.now
	}
	dir, err := mount.Walk(fs.Root, "d")
	no(t, errors.Join(err, mount.SetXattr(dir.Ino, "system.posix_acl_default", []byte(acl), 0), tree.Symlink(ctx, "link", "d", files.Attrs{})))
	wantPlain("link", 0o644, put)
	wantPlain("d/f", 0o644, put)
	wantPlain("d/f", 0o644, restore)
	wantPlain("d", 0o755, restore)
}
