package http

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestMoveRemovesOnlyWhatWasCopied(t *testing.T) {
	b := &shelf{}
	c, _ := serveShelf(t, b)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	q := &request{Gateway: New(b, slog.New(slog.DiscardHandler)), ctx: ctx, f: b.now, c: b.now.Attach(fs.ClientOptions{})}
	defer q.c.Close()
	find := func(path string) place {
		p, err := q.there(path, false)
		no(t, err)
		return p
	}
	removeAfter := func(change func() error) error {
		m, top := newMoveRemoval(q), find("dir")
		no(t, q.visitTree(child{attr: top.attr}, func(ch child) error { m.allow(&ch.attr); return nil }))
		no(t, change())
		return m.run(top)
	}
	put := func(path string) error { return tree.Put(ctx, path, strings.NewReader("old"), 3, files.Attrs{}) }
	no(t, put("dir/sub/f"))
	if err := removeAfter(func() error { return tree.WritePiece(ctx, "dir/sub/f", []byte("newer"), 0) }); !errors.Is(err, errSourceChanged) {
		t.Fatalf("after a write: %v", err)
	}
	if err := removeAfter(func() error { return put("dir/sub/new") }); !errors.Is(err, errSourceChanged) {
		t.Fatalf("after a new file: %v", err)
	}
	kept := find("dir/sub/new")
	_, err := q.c.Link(kept.attr.Ino, kept.dir, "twin")
	no(t, err)
	no(t, removeAfter(func() error { return nil }))
	if _, err := q.there("dir", false); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an unchanged tree with hard links has stayed: %v", err)
	}
}
