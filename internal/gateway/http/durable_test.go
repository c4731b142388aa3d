package http

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// What was answered is there when the file system is lost right afterwards. A copy counts on
// that: it sends no piece twice when another server takes over.
func TestAnsweredIsDurable(t *testing.T) {
	ctx, mode := t.Context(), uint32(0o700)
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	defer v.Close()
	for _, x := range []struct {
		what   string
		change func(*files.Tree) error
		path   string
		want   func(fs.Attr) bool
	}{
		{"directories", func(tree *files.Tree) error { return tree.Mkdir(ctx, "a/b", files.Attrs{}, true) },
			"a/b", func(a fs.Attr) bool { return a.IsDir() }},
		{"a piece", func(tree *files.Tree) error { return tree.WritePiece(ctx, "part", make([]byte, 9000), 0) },
			"part", func(a fs.Attr) bool { return a.Size == 9000 }},
		{"attributes", func(tree *files.Tree) error { return tree.SetAttrs(ctx, "", files.Attrs{Mode: &mode}) },
			"", func(a fs.Attr) bool { return a.Mode&0o777 == mode }},
	} {
		f, err := fs.Open(ctx, v.Volume, fs.Options{})
		no(t, err)
		s := httptest.NewServer(New(&shelf{now: f}, slog.New(slog.DiscardHandler)))
		c, err := api.NewClient(s.URL, api.Credential{}, nil)
		no(t, err)
		no(t, x.change(files.At(c.Do, "now")))
		c.Close()
		s.Close()
		f.Abort()
		f, err = fs.Open(ctx, v.Volume, fs.Options{})
		no(t, err)
		after := f.Attach(fs.ClientOptions{})
		if a, err := after.Walk(fs.Root, x.path); err != nil || !x.want(a) {
			t.Errorf("%s: %+v, %v", x.what, a, err)
		}
		after.Close()
		no(t, f.Close(context.Background()))
	}
}
