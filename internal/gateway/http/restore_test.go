package http

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestFailedRestoreChangesNothing(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree, version := t.Context(), files.At(c.Do, "now"), files.At(c.Do, "now@old")
	vol := fstest.NewUncached(t, mediumtest.NewCluster(t, 3))
	defer vol.Close()
	old, err := fs.Open(ctx, vol.Volume, fs.Options{})
	no(t, err)
	defer func() { no(t, old.Close(ctx)) }()
	put := func(text string, paths ...string) {
		for _, p := range paths {
			no(t, tree.Put(ctx, p, strings.NewReader(strings.Repeat(text, 20_000)), -1, files.Attrs{}))
		}
	}
	changed, deleted := []string{"d/a", "d/b", "d/sub/c", "d/sub/e"}, []string{"d/gone/deep/f", "d/gone/deep/g", "d/h", "d/file/i"}
	b.now, b.old = old, b.now
	put("old", slices.Concat(changed, deleted)...)
	b.now, b.old = b.old, b.now
	put("new", append(changed, "d/added", "d/file")...)
	now := b.now.Attach(fs.ClientOptions{})
	defer now.Close()
	no(t, now.SetTrash(time.Hour))
	inode := func(p string) uint64 {
		a, err := now.Walk(fs.Root, p)
		no(t, err)
		return a.Ino
	}
	state := func() (out []string) {
		for _, p := range names(t, tree, "") {
			out = append(out, fmt.Sprint(p, "=", inode(p)))
		}
		return out
	}
	fails := func(cause, p string) {
		t.Helper()
		before := state()
		err := version.CopyTo(ctx, p, tree, p)
		if err == nil || !slices.Equal(before, state()) {
			t.Fatalf("%s: %v\nbefore %v\nafter  %v", cause, err, before, state())
		}
	}

	for p, goodReads := range map[string]int64{"d": 5, "d/gone/deep": 1, "d/gone/deep/f": 0} {
		vol.Reads.Arm(goodReads, 1000)
		fails("damage", p)
	}
	vol.Reads.Clear()
	no(t, now.SetQuota(inode("d"), fs.Quota{Bytes: 500_000}))
	fails("a quota", "d")
	no(t, now.SetQuota(inode("d"), fs.Quota{}))
	for _, p := range []string{"d", "d/sub", "d/sub/e"} {
		no(t, now.SetFlags(inode(p), fs.AppendOnly))
		fails("a flag on "+p, "d")
		no(t, now.SetFlags(inode(p), 0))
	}
	put("new", "d/h/below")
	fails("a directory in a file's place", "d")
	no(t, tree.Remove(ctx, "d/h", true))

	scratch := fmt.Sprintf("d/%s%08x", scratchPrefix, files.Extend(0, []byte("d")))
	put("left by a crash", scratch+"/draft/a")
	for _, p := range []string{"d/gone/deep/f", "d/file", "d", ""} {
		no(t, version.CopyTo(ctx, p, tree, p))
		was, err := version.Stat(ctx, p)
		is, isErr := tree.Stat(ctx, p)
		no(t, errors.Join(err, isErr))
		if is.Mode != was.Mode || !is.Time.Equal(was.Time) {
			t.Errorf("/%s is %+v, and was %+v", p, is, was)
		}
	}
	for _, p := range slices.Concat(changed, deleted) {
		if read(t, tree, p) != read(t, version, p) {
			t.Errorf("%s is not restored", p)
		}
	}
	inode("d/added")
	if _, err := tree.Stat(ctx, scratch); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("the scratch directory: %v", err)
	}

	put("new", changed...)
	no(t, now.SetQuota(inode("d"), fs.Quota{Bytes: 750_000})) // It holds the nine files, and three more.
	no(t, version.CopyTo(ctx, "d", tree, "d"))
	for _, p := range changed {
		if read(t, tree, p) != read(t, version, p) {
			t.Errorf("%s is not restored under a quota", p)
		}
	}
}
