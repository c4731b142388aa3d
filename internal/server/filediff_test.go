package server

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Changes that size and time do not show are found, and what is as it was is not told of.
func TestFileDiff(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testFileDiff)
}

func testFileDiff(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	ctx, api := t.Context(), client(t, s)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs"}))
	stay, err := s.volumes.OpenEngineByName(ctx, catalog.KindFS, "photos")
	must(nil, err)
	defer stay.Leave()
	c, tree := stay.Engine.(*fs.FS).Attach(fs.ClientOptions{}), files.At(api.Do, "photos")
	defer c.Close()
	const far = 1 << 40 // behind a hole that nobody could read through
	was := map[string]fs.Attr{}
	for _, name := range []string{"rewritten", "filled", "tagged", "retagged", "untagged", "touched", "chmod", "removed", "restored", "replaced"} {
		p := name + "/f" // each alone in a directory, which nothing else has changed
		must(nil, tree.Put(ctx, p, bytes.NewReader(bytes.Repeat([]byte("x"), 9000)), 9000, files.Attrs{}))
		a, err := c.Walk(fs.Root, p)
		must(nil, errors.Join(err, c.Write(ctx, a.Ino, []byte("end"), far, false), c.SetXattr(a.Ino, "user.a", []byte("1"), 0)))
		was[name], err = c.Attr(a.Ino)
		must(nil, err)
	}
	backup(t, api, "old", "photos")
	for name, off := range map[string]int64{"rewritten": far, "filled": far / 2, "touched": 0} {
		must(nil, c.Write(ctx, was[name].Ino, []byte("x"), off, false))
		must(c.SetAttr(ctx, was[name].Ino, fs.Set{Fields: fs.SetMtime, Mtime: was[name].Mtime}))
	}
	must(c.SetAttr(ctx, was["chmod"].Ino, fs.Set{Fields: fs.SetMode, Mode: 0o600}))
	dir, err := c.Walk(fs.Root, "touched")
	must(nil, errors.Join(err, c.SetXattr(dir.Ino, "user.b", nil, 0), c.SetXattr(was["tagged"].Ino, "user.b", nil, 0),
		c.SetXattr(was["retagged"].Ino, "user.a", []byte("2"), 0), c.RemoveXattr(was["untagged"].Ino, "user.a"),
		tree.Move(ctx, "removed/f", "removed/g", false, files.Attrs{})))
	// Two new files under old names, with the old size and time. One has other bytes.
	for _, name := range []string{"restored", "replaced"} {
		must(nil, files.At(api.Do, "photos@old").CopyTo(ctx, name+"/f", tree, name+"/f"))
	}
	replaced, err := c.Walk(fs.Root, "replaced/f")
	must(nil, errors.Join(err, c.Write(ctx, replaced.Ino, []byte("y"), 0, false)))
	must(c.SetAttr(ctx, replaced.Ino, fs.Set{Fields: fs.SetMtime, Mtime: was["replaced"].Mtime}))
	for path, want := range map[string]string{
		"chmod/f": "attributes ",
		"": "added removed/g, attributes chmod/f, attributes retagged/f, attributes tagged/f, attributes touched, " +
			"attributes untagged/f, modified filled/f, modified replaced/f, modified rewritten/f, removed removed/f",
	} {
		var got []string
		for ch, err := range tree.Diff(ctx, path, "old") {
			must(nil, err)
			got = append(got, ch.What+" "+ch.Path)
		}
		if slices.Sort(got); strings.Join(got, ", ") != want {
			t.Errorf("changes of %q: %q, want %s", path, got, want)
		}
	}
}
