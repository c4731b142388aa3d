package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The life of versions: made, listed, read, compared, renamed, released,
// restored, deleted.
func TestVersions(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testVersions)
}

func testVersions(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--nbd", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	ctx := t.Context()
	create(t, s, "dir/disk1", "writeback")
	dev := open(t, s, "dir/disk1")
	defer export.Release(dev)
	put(t, dev, 0, 64<<10, 1)
	one := backup(t, c, "one", "dir/disk1")[0]
	if one.Number == 0 || one.Name != "one" || !one.Last || one.SizeBytes != 64<<20 || one.Medium != "dir/disk1" {
		t.Errorf("made %v", one)
	}
	put(t, dev, 8<<10, 4<<10, 2)
	two := backup(t, c, "", "dir/disk1")[0]
	put(t, dev, 1<<20, 8<<10, 3)
	if err := dev.Discard(ctx, 0, 4<<10, false); err != nil {
		t.Fatal(err)
	}
	if d := differences(t, c, "dir/disk1", "one"); d != "0+1z 2+1 256+2" {
		t.Errorf("since one: %s", d)
	}
	if d := differences(t, c, "dir/disk1@last", "one"); d != "2+1" {
		t.Errorf("last since one: %s", d)
	}
	if d := differences(t, c, "dir/disk1@one", ""); d != "0+16" {
		t.Errorf("one: %s", d)
	}

	view, info, err := openExport(ctx, s, "dir/disk1@one")
	if err != nil || !info.ReadOnly || info.Size != 64<<20 || info.Name != "dir/disk1@one" {
		t.Fatalf("view %+v %v", info, err)
	}
	again, _, err := openExport(ctx, s, fmt.Sprintf("dir/disk1@%d", one.Number))
	if err != nil || again != view {
		t.Errorf("two users have two devices of one version, %v", err)
	}
	export.Release(again)
	if at(t, view, 8<<10) != 1 || at(t, dev, 8<<10) != 2 {
		t.Error("the version is not what was")
	}
	names, err := s.exports.Contexts(ctx, "dir/disk1")
	if err != nil || !slices.Equal(names, []string{nbd.ContextDepth, nbd.SinceContext("one"), nbd.SinceContext("2")}) {
		t.Errorf("contexts %v %v", names, err)
	}
	var dirty []string
	err = dev.(nbd.Versioned).Status(ctx, nbd.SinceContext("one"), 0, 16<<12, func(n int64, flags uint32) bool {
		dirty = append(dirty, fmt.Sprintf("%d:%d", n>>12, flags))
		return true
	})
	if err != nil || strings.Join(dirty, " ") != "1:1 1:0 1:1 13:0" {
		t.Errorf("dirty %v %v", dirty, err)
	}
	list, err := s.exports.List(ctx, func(catalog.Medium) bool { return true })
	if err != nil || len(list) != 3 || list[1].Name != "dir/disk1@one" || list[2].Name != "dir/disk1@2" || !strings.Contains(list[0].Description, "2 snapshots") {
		t.Errorf("exports %+v %v", list, err)
	}
	if _, err := s.exports.Stat(ctx, "dir/disk1@one"); err != nil {
		t.Error(err)
	}
	if _, _, err := openExport(ctx, s, "dir/disk1@nine"); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("no such version: %v", err)
	}
	changes(t, s, c, one, two)

	// The view outlives its version.
	if _, err := c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "dir/disk1@uno"}); err != nil {
		t.Fatal(err)
	}
	if at(t, view, 8<<10) != 1 {
		t.Error("the view changed with the deletion of its version")
	}
	export.Release(view)
	if _, _, err := openExport(ctx, s, "dir/disk1@uno"); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("deleted version: %v", err)
	}
	if text := get(t, s, "/metrics"); !strings.Contains(text, `atoll_media_op_duration_seconds_count{op="backup",type="volume"}`) ||
		!strings.Contains(text, `atoll_media_versions{name="dir/disk1",state="visible",type="volume"}`) {
		t.Error("metrics of versions are missing")
	}
	if r, err := s.control.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: "dir/disk1"}); err != nil || len(r.Problems)+len(r.Unchecked) > 0 {
		t.Errorf("check: %v %v", r, err)
	}
}

// changes renames, protects, releases, restores and deletes versions.
func changes(t *testing.T, s *Server, c *api.Client, one, two *atollv1.Version) {
	ctx := t.Context()
	uno, memo, yes, no := "uno", "first", true, false
	v, err := c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "dir/disk1@one", NewName: &uno, Memo: &memo, Protected: &yes})
	if err != nil || v.Name != "uno" || v.Memo != "first" || !v.Protected {
		t.Errorf("changed %v %v", v, err)
	}
	for _, bad := range []string{"9", "last", "a/b", "a@b"} {
		_, err := c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "dir/disk1@uno", NewName: &bad})
		want(t, err, atoll.ErrInvalid)
	}
	_, err = c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"dir/disk1"}, Name: "uno"})
	want(t, err, atoll.ErrExist)
	_, err = c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "dir/disk1@uno"})
	want(t, err, atoll.ErrBusy)
	_, err = c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "dir/disk1"})
	want(t, err, atoll.ErrInvalid)
	if _, err = c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "dir/disk1@uno", Protected: &no}); err != nil {
		t.Error(err)
	}
	rel, err := c.Versions.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: "dir/disk1@uno"})
	if err != nil || rel.Number != one.Number || !rel.Release {
		t.Errorf("released %v %v", rel, err)
	}
	back, err := c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "dir/disk1@release", Backup: true})
	if err != nil || back.Version.Number != one.Number || back.Saved == nil {
		t.Fatalf("restored %v %v", back, err)
	}
	dev := open(t, s, "dir/disk1")
	if at(t, dev, 8<<10) != 1 || at(t, dev, 1<<20) != 0 {
		t.Error("the volume is not what it was")
	}
	export.Release(dev)
	l, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "dir/disk1", Exact: true})
	if err != nil || len(l.Versions) != 3 || l.CurParent != one.Number || l.Release != one.Number || l.Last != two.Number {
		t.Fatalf("listed %v %v", l, err)
	}
	// "one" shares all it has with the working state that went back to it; the
	// second has its own map at least.
	if one, two := l.Versions[0].UniqueBytes, l.Versions[1].UniqueBytes; one != 0 || two <= 0 || two > 64<<10 {
		t.Errorf("unique bytes %d and %d", one, two)
	}
	del, err := c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: fmt.Sprintf("dir/disk1@%d", two.Number)})
	if err != nil || del.Versions != 1 {
		t.Errorf("deleted %v %v", del, err)
	}
}

// Several volumes at one point, clones of versions, children, flatten, and
// parents that go before their clones.
func TestClones(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testClones)
}

func testClones(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	ctx := t.Context()
	for _, name := range []string{"a", "b"} {
		create(t, s, name, "writethrough")
		dev := open(t, s, name)
		put(t, dev, 0, 1<<20, name[0])
		export.Release(dev)
	}
	group := backup(t, c, "base", "a", "b")
	if len(group) != 2 || group[0].Group == "" || group[0].Group != group[1].Group {
		t.Errorf("group %v", group)
	}
	_, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"a", "none"}})
	want(t, err, atoll.ErrNotExist)

	clone := func(source, name string) *atollv1.Volume {
		t.Helper()
		v, err := c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: source, Name: name, Properties: map[string]string{"k": "v"}})
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	v := clone("a@base", "clones/one")
	if v.Parent == "" || v.Properties["k"] != "v" || v.SizeBytes != 64<<20 {
		t.Errorf("clone %v", v)
	}
	_, err = c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "a@base", Name: "clones/one"})
	want(t, err, atoll.ErrExist)
	_, err = c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "a@base", Name: "nowhere/one", NoParents: true})
	want(t, err, atoll.ErrNotExist)
	_, err = c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "a@none", Name: "x"})
	want(t, err, atoll.ErrNotExist)
	dev := open(t, s, "clones/one")
	put(t, dev, 4096, 4096, 'x')
	if at(t, dev, 0) != 'a' || at(t, dev, 4096) != 'x' {
		t.Error("the clone is wrong")
	}
	export.Release(dev)
	clone("clones/one", "clones/two") // makes a version for itself
	kids, err := c.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: "a@base", Descendants: true})
	if err != nil || len(kids.Children) != 2 || kids.Children[0].Name != "clones/one" || kids.Children[1].Name != "clones/two" {
		t.Errorf("children %v %v", kids, err)
	}
	l, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "a"})
	if err != nil || len(l.Versions) != 1 || !slices.Equal(l.Versions[0].Children, []string{"clones/one"}) {
		t.Errorf("versions of the parent %v %v", l, err)
	}
	got, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "clones/one"})
	if err != nil || got.Parent != "a@base" {
		t.Errorf("parent is %v %v", got, err)
	}
	// The parents go; what their clones need stays.
	for _, name := range []string{"a", "clones/one"} {
		if _, err := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}); err != nil {
			t.Fatal(err)
		}
	}
	for _, o := range s.volumes.Handles() {
		o.CloseIdle(0)
	}
	dev = open(t, s, "clones/two")
	if at(t, dev, 0) != 'a' || at(t, dev, 4096) != 'x' || at(t, dev, 1<<20) != 0 {
		t.Error("the clone lost its parents' data")
	}
	export.Release(dev)

	task, err := c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "clones/two"})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "flattened", func() bool {
		got, err := c.Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: task.Id})
		if err != nil || got.State == api.TaskFailed {
			t.Fatalf("task %v %v", got, err)
		}
		return got.State == api.TaskDone && got.Done == got.Total && got.Total > 0
	})
	if all, err := c.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{}); err != nil || len(all.Tasks) != 1 {
		t.Errorf("tasks %v %v", all, err)
	}
	_, err = c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "b"})
	want(t, err, atoll.ErrInvalid)
	eventually(t, "parents gone for good", func() bool {
		left, err := s.cat.Deleting(ctx, 0, 0)
		return err == nil && len(left) == 0
	})
	dev = open(t, s, "clones/two")
	defer export.Release(dev)
	if at(t, dev, 0) != 'a' || at(t, dev, 4096) != 'x' {
		t.Error("flattening changed the clone")
	}
}

// An import is the only user of its volume; it ends whole or not at all, also
// by silence and by a restart.
func TestImports(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testImports)
}

func testImports(t *testing.T) {
	dir := testDir(t)
	s := start(t, testConfig(t, dir), Options{})
	c := client(t, s)
	ctx := t.Context()
	create(t, s, "disk1", "writeback")
	dev := open(t, s, "disk1")
	put(t, dev, 0, 64<<10, 1)
	base := backup(t, c, "base", "disk1")[0]
	begin := func() (*atollv1.BeginImportResponse, error) {
		return c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk1", From: "base", To: "next", SizeBytes: 128 << 20})
	}
	_, err := begin()
	want(t, err, atoll.ErrBusy) // dev is open
	put(t, dev, 0, 4096, 9)
	export.Release(dev)
	_, err = begin()
	want(t, err, atoll.ErrConflict)
	if hint := api.Hint(err); !strings.Contains(hint, "restore") {
		t.Errorf("hint is %q", hint)
	}
	if _, err := c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "disk1@base"}); err != nil {
		t.Fatal(err)
	}
	stage := func() (*atollv1.BeginImportResponse, nbd.Device) {
		t.Helper()
		im, err := begin()
		if err != nil {
			t.Fatal(err)
		}
		dev, _, err := openExport(ctx, s, im.Export)
		if err != nil || dev.Size() != 128<<20 {
			t.Fatalf("open %s: %v", im.Export, err)
		}
		put(t, dev, 4096, 4096, 7)
		put(t, dev, 100<<20, 4096, 8)
		return im, dev
	}
	unchanged := func(s *Server) {
		t.Helper()
		dev := open(t, s, "disk1")
		defer export.Release(dev)
		if at(t, dev, 4096) != 1 || dev.Size() != 64<<20 {
			t.Errorf("after an import that was taken back: %d, %d bytes", at(t, dev, 4096), dev.Size())
		}
		l, err := s.control.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk1", All: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range l.Versions {
			if !v.Deleting && (v.Internal || v.Name != "base") {
				t.Errorf("left behind: %v", v)
			}
		}
	}

	im, dev := stage()
	_, _, err = openExport(ctx, s, "disk1")
	want(t, err, atoll.ErrBusy)
	_, err = begin()
	want(t, err, atoll.ErrBusy)
	_, err = c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk1"})
	want(t, err, atoll.ErrBusy)
	_, err = c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk1"}})
	want(t, err, atoll.ErrBusy)
	_, err = c.Versions.KeepImport(ctx, &atollv1.KeepImportRequest{Medium: "disk1", ImportId: "nonsense"})
	want(t, err, atoll.ErrNotExist)
	if _, err := c.Versions.KeepImport(ctx, &atollv1.KeepImportRequest{Medium: "disk1", ImportId: im.ImportId}); err != nil {
		t.Error(err)
	}
	export.Release(dev)
	if _, err := c.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "disk1", ImportId: im.ImportId}); err != nil {
		t.Fatal(err)
	}
	_, err = c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "disk1", ImportId: im.ImportId, To: "next"})
	want(t, err, atoll.ErrNotExist)
	unchanged(s)

	_, dev = stage() // silence
	export.Release(dev)
	ingest.ExpireImports(s.volumes, s.exports, time.Hour)
	if _, err := begin(); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("an import that is young was taken back: %v", err)
	}
	ingest.ExpireImports(s.volumes, s.exports, 0)
	unchanged(s)

	_, dev = stage() // a restart
	export.Release(dev)
	mustStop(t, s)
	s = start(t, testConfig(t, dir), Options{})
	defer func() { mustStop(t, s) }()
	c = client(t, s)
	unchanged(s)

	im, dev = stage()
	export.Release(dev)
	v, err := c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "disk1", ImportId: im.ImportId, To: "next", Properties: map[string]string{"size": "1"}})
	if err != nil || v.Name != "next" || v.Parent == base.Number || v.Properties["size"] != "1" || v.SizeBytes != 128<<20 {
		t.Fatalf("committed %v %v", v, err)
	}
	dev = open(t, s, "disk1")
	if at(t, dev, 4096) != 7 || at(t, dev, 100<<20) != 8 || dev.Size() != 128<<20 {
		t.Error("the import is not there")
	}
	export.Release(dev)
	_, err = begin()
	want(t, err, atoll.ErrExist) // "next" is there
	committed(t, s)
}

// committed crashes a server between the version that an import makes and the
// end of the import: it was committed.
func committed(t *testing.T, s *Server) {
	ctx := t.Context()
	b := s.control
	r, err := b.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk1", From: "next"})
	if err != nil {
		t.Fatal(err)
	}
	disk, err := naming.FindVolume(ctx, s.cat, "disk1")
	if err != nil {
		t.Fatal(err)
	}
	im, err := ingest.FindImport(s.volumes, disk.ID, r.ImportId, true)
	if err != nil {
		t.Fatal(err)
	}
	o := im.Handle()
	put(t, export.Of(o).Device(), 0, 4096, 33)
	resp, err := ingest.Seal(ctx, im, &atollv1.CommitImportRequest{To: "third"})
	if err != nil || resp.Name != "third" {
		t.Fatal(resp, err)
	}
	o.Drop() // It is closed as after a loss of the lease.
	dev := open(t, s, "disk1")
	defer export.Release(dev)
	if at(t, dev, 0) != 33 {
		t.Error("a committed import was taken back")
	}
	rec, err := naming.FindVolume(context.WithoutCancel(ctx), s.cat, "disk1")
	if err != nil || rec.Props["atoll.staging"] != "" {
		t.Errorf("the note stays: %v %v", rec.Props, err)
	}
}

// When the session is lost, versions and volumes are opened anew, and an import
// that was under way is taken back.
func TestVersionsSessionLost(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testVersionsSessionLost)
}

func testVersionsSessionLost(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	ctx := t.Context()
	create(t, s, "disk1", "writethrough")
	dev := open(t, s, "disk1")
	put(t, dev, 0, 8192, 1)
	backup(t, c, "one", "disk1")
	export.Release(dev)
	im, err := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk1", From: "one"})
	if err != nil {
		t.Fatal(err)
	}
	staged := open(t, s, im.Export)
	put(t, staged, 0, 4096, 2)
	tasks, err := c.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{})
	if err != nil || len(tasks.Tasks) != 1 || tasks.Tasks[0].Kind != "import" || tasks.Tasks[0].Done != 4096 {
		t.Errorf("tasks %v %v", tasks, err)
	}
	view := open(t, s, "disk1@one")
	takeAway(t, s, "disk1")
	eventually(t, "open again", func() bool {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		again, _, err := openExport(ctx, s, "disk1@one")
		if err != nil {
			return false
		}
		defer export.Release(again)
		dev, _, err := openExport(ctx, s, "disk1")
		if err != nil {
			return false
		}
		defer export.Release(dev)
		return again != view && at(t, again, 0) == 1 && at(t, dev, 0) == 1
	})
	_, err = c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "disk1", ImportId: im.ImportId})
	want(t, err, atoll.ErrNotExist)
	export.Release(staged)
	export.Release(view)
}

// An import is taken back while its client still writes, over the real protocol:
// nothing of what it sent lands after that.
func TestImportAbortUnderWrites(t *testing.T) {
	virtualtest.Run(t, testImportAbortUnderWrites)
}

func testImportAbortUnderWrites(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	ctx := t.Context()
	create(t, s, "disk1", "writeback")
	dev := open(t, s, "disk1")
	put(t, dev, 0, 1<<20, 1)
	backup(t, c, "one", "disk1")
	export.Release(dev)
	for round := range 3 {
		im, err := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk1", From: "one"})
		if err != nil {
			t.Fatal(err)
		}
		importer, err := nbd.Open(ctx, im.Urls[0], 2, nbd.DialOptions{DialContext: virtualtest.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		started := make(chan struct{}, 8)
		for i := range 8 {
			wg.Go(func() {
				p := bytes.Repeat([]byte{9}, 64<<10)
				for n := 0; ; n++ {
					if err := importer.WriteAt(ctx, p, int64((i*7+n)%16)<<16, n%3 == 0); err != nil {
						return
					}
					if n == 3 {
						started <- struct{}{}
					}
				}
			})
		}
		for range 8 {
			<-started
		}
		if round == 2 { // or the volume is lost meanwhile
			s.volumes.Handles()[0].Drop()
		} else if _, err := c.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "disk1", ImportId: im.ImportId}); err != nil {
			t.Fatal(err)
		}
		dev := open(t, s, "disk1")
		check := func() {
			t.Helper()
			for off := int64(0); off < 1<<20; off += 4096 {
				if v := at(t, dev, off); v != 1 {
					t.Fatalf("round %d: %d at %d", round, v, off)
				}
			}
		}
		check()
		wg.Wait()
		check()
		_ = importer.Close()
		export.Release(dev)
	}
	if r, err := s.control.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: "disk1"}); err != nil || len(r.Problems)+len(r.Unchecked) > 0 {
		t.Errorf("check: %v %v", r, err)
	}
}
