package http

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestRestoreMakesNewVersions(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	put := func(p, content string) error {
		return tree.Put(ctx, p, strings.NewReader(content), -1, files.Attrs{Time: time.Unix(1, 0)})
	}
	now, old := b.now.Attach(fs.ClientOptions{}), b.old.Attach(fs.ClientOptions{})
	defer now.Close()
	defer old.Close()
	no(t, errors.Join(put("d/a", "tuesday"), put("d/b", "tuesday"), put("d/sub", "tuesday")))
	b.now, b.old = b.old, b.now
	no(t, errors.Join(put("d/a", "monday"), put("d/b", "monday"), put("d/sub/plain", "monday"), put("gone/deep/c", "monday")))
	b.now, b.old = b.old, b.now
	for _, p := range []string{"gone/deep", "gone/deep/c"} {
		a, err := old.Walk(fs.Root, p)
		no(t, errors.Join(err, old.Relabel(a.Ino, true, func(fs.Object) (string, error) { return "label", nil })))
	}
	no(t, now.SetVersioning(func(v *fs.Versioning) { v.State = fs.VersioningEnabled }))
	for what, err := range map[string]error{"rm": tree.Remove(ctx, "d/a", false), "cp": put("d/a", "x"), "mv": tree.Move(ctx, "d", "e", false, files.Attrs{})} {
		if !errors.Is(err, atoll.ErrDenied) || !strings.Contains(api.Hint(err), "only S3 clients") {
			t.Errorf("%s: %v, with the hint %q", what, err, api.Hint(err))
		}
	}

	began := time.Now()
	for _, p := range []string{"d/a", "gone/deep/c"} {
		no(t, files.At(c.Do, "now@old").CopyTo(ctx, p, tree, p))
	}
	no(t, files.At(c.Do, "now@old").CopyTo(ctx, "d", tree, "d"))
	for key, want := range map[string][]int64{"d/a": {6, 6, 7}, "d/b": {6, 7}, "gone/deep/c": {6}} {
		list, err := now.Versions(key, fs.LatestVersion, 9)
		no(t, err)
		var sizes []int64
		for _, o := range list {
			sizes = append(sizes, o.Size)
		}
		if !slices.Equal(sizes, want) || list[0].Null || list[0].Since < began.UnixNano() {
			t.Errorf("%s has the versions %+v, want the sizes %v and a new one first", key, list, want)
		}
		r, err := tree.Open(ctx, key, 0, -1)
		no(t, err)
		content, err := io.ReadAll(r)
		if no(t, errors.Join(err, r.Close())); string(content) != "monday" {
			t.Errorf("%s has %q", key, content)
		}
	}
	for key, want := range map[string]int{"gone/deep/": 1, "d/sub": 2} {
		if list, err := now.Versions(key, fs.LatestVersion, 9); err != nil || len(list) != want {
			t.Errorf("%s has %d versions, want %d: %v", key, len(list), want, err)
		}
	}
	no(t, put("d/sub/plain", "a mount's file stays writable"))
}

func TestShareStateIsOutOfReach(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree, mount, local := t.Context(), files.At(c.Do, "now"), b.now.Attach(fs.ClientOptions{}), t.TempDir()
	defer mount.Close()
	for _, name := range []string{".atoll-nfs", ".atoll-smb"} {
		dir, err := mount.Make(fs.Root, name, fs.Make{Mode: 0o40700})
		no(t, errors.Join(err, os.Mkdir(local+"/"+name, 0o700), os.WriteFile(local+"/"+name+"/lock", []byte("x"), 0o600)))
		_, err = mount.Make(dir.Ino, "lock", fs.Make{})
		no(t, errors.Join(err, tree.Put(ctx, "d/"+name+"/lock", strings.NewReader("x"), 1, files.Attrs{})))
		_, errStat := tree.Stat(ctx, name+"/lock")
		for what, err := range map[string]error{
			"stat": errStat, "put": tree.Put(ctx, name+"/lock", strings.NewReader("x"), 1, files.Attrs{}), "remove": tree.Remove(ctx, name, true),
			"move": tree.Move(ctx, name, "other", false, files.Attrs{}), "copy into the root": tree.CopyTo(ctx, "d", tree, ""),
		} {
			if !errors.Is(err, atoll.ErrDenied) {
				t.Errorf("%s %s: %v", what, name, err)
			}
		}
	}
	_, err := files.Upload(ctx, local, tree, "", files.CopyOptions{})
	no(t, err)
	for e, err := range tree.List(ctx, "", false) {
		if err != nil || e.Path != "d" {
			t.Errorf("%q is listed: %v", e.Path, err)
		}
	}
	names, err := (&request{c: mount, ctx: ctx}).memberNames(fs.Root)
	if err != nil || len(names) != 1 {
		t.Errorf("WebDAV lists %v: %v", names, err)
	}
}
