package server

import (
	"bytes"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	mediasettings "github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// Raw pages of a file system go into a new and into an existing one. Clients see only whole versions.
func TestRawPages(t *testing.T) {
	virtualtest.Run(t, testRawPages)
}

func testRawPages(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	s := start(t, testConfig(t, testDir(t)), Options{})
	visit := func(name string, fn func(*fs.Client) error) error {
		opened, err := s.volumes.OpenEngineByName(ctx, catalog.KindFS, name)
		if err != nil {
			return err
		}
		defer opened.Leave()
		c := opened.Engine.(*fs.FS).Attach(fs.ClientOptions{})
		defer c.Close()
		return fn(c)
	}
	has := func(name, file string) error {
		return visit(name, func(c *fs.Client) error { _, err := c.Walk(fs.Root, file); return err })
	}
	recs := map[string]catalog.Medium{}
	for _, name := range []string{"source", "existing"} {
		ok(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "fs"}))
		ok(nil, visit(name, func(c *fs.Client) error { _, err := c.Make(fs.Root, name, fs.Make{}); return err }))
		rec, err := naming.Find(ctx, s.cat, name)
		ok(rec, err)
		recs[name] = rec
	}
	ok(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"source"}}))
	pages, err := ingest.ReadPages(ctx, s.volumes, recs["source"].ID, medium.VersionSpec{Last: true}, 0)
	ok(pages, err)
	defer pages.Close()

	write := func(rec catalog.Medium, opts ingest.WriteOptions, damage bool) *ingest.PageWriter {
		t.Helper()
		w, err := ingest.WritePages(ctx, s.volumes, rec, pages.Layout(), opts)
		ok(w, err)
		ok(nil, pages.Changes(ctx, 0, func(off, n int64, _ bool) bool {
			p := bytes.Repeat([]byte{0xa5}, int(n))
			if !damage {
				ok(nil, pages.ReadAt(ctx, p, off))
			}
			ok(nil, w.WriteAt(ctx, p, off))
			return true
		}))
		if err := has(rec.Name, "source"); !errors.Is(err, atoll.ErrBusy) {
			t.Errorf("a client of %s during the transfer: %v", rec.Name, err)
		}
		return w
	}
	// crash closes a medium as its primary's death would, without the writer's part.
	crash := func(rec catalog.Medium) {
		o, err := s.volumes.Acquire(ctx, rec)
		ok(o, err)
		o.Drop()
		o.Release()
		<-o.Ended()
	}

	existing := recs["existing"]
	ok(nil, write(existing, ingest.WriteOptions{}, false).Abort())
	ok(nil, has("existing", "existing"))
	if _, err := write(existing, ingest.WriteOptions{}, true).Commit(ctx, volume.BackupOptions{}); err == nil {
		t.Error("damaged pages are committed")
	}
	ok(nil, has("existing", "existing"))
	write(existing, ingest.WriteOptions{}, false)
	crash(existing)
	ok(nil, has("existing", "existing"))
	ok(write(existing, ingest.WriteOptions{}, false).Commit(ctx, volume.BackupOptions{}))
	if ok(nil, has("existing", "source")); has("existing", "existing") == nil {
		t.Error("the former state is still there")
	}

	fresh := catalog.Medium{Name: "new", Owner: catalog.Root}
	ok(nil, ingest.Incomplete(s.cat, &fresh, pages.Layout(), "a test"))
	ok(nil, mediasettings.Create(&fresh, mediasettings.Settings{}, nil))
	fresh, err = medium.Create(ctx, s.volumes.MediumOptions(), fresh)
	ok(fresh, err)
	ok(nil, write(fresh, ingest.WriteOptions{}, false).Flush(ctx))
	crash(fresh)
	if err := has("new", "source"); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("a client of an incomplete medium: %v", err)
	}
	ofBucket := pages.Layout()
	ofBucket.Level = catalog.LevelS3
	w, err := ingest.WritePages(ctx, s.volumes, fresh, ofBucket, ingest.WriteOptions{Resume: true})
	ok(w, err)
	ok(w.Commit(ctx, volume.BackupOptions{}))
	ok(nil, has("new", "source"))
	for name, want := range map[string]int{"new": catalog.LevelS3, "existing": catalog.LevelPages} {
		rec, err := naming.Find(ctx, s.cat, name)
		if ok(rec, err); ingest.LayoutOf(rec).Level != want {
			t.Errorf("%s would pass its pages on with another level than %d", name, want)
		}
	}
	mustStop(t, s)
}
