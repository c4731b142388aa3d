package server

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// contested is a medium that holds the word "old". Its version "new" holds the word "new" instead.
type contested struct {
	*testing.T
	s   *Server
	rec catalog.Medium
}

func newContested(t *testing.T, s *Server, kind catalog.MediumKind) contested {
	ctx, ok := t.Context(), succeeds(t)
	r := &atollv1.CreateVolumeRequest{Name: "m" + mediaset.NewID(), Kind: string(kind)}
	if kind == catalog.KindVolume {
		r.SizeBytes = 1 << 20
	}
	ok(s.control.Volumes.CreateVolume(ctx, r))
	rec, err := naming.Find(ctx, s.cat, r.Name)
	ok(rec, err)
	m := contested{t, s, rec}
	ok(m.access("new"))
	ok(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{r.Name}, Name: "new"}))
	ok(m.access("old"))
	t.Cleanup(func() { s.volumes.CloseID(ctx, rec.ID) })
	return m
}

func wordBlock(word string) []byte { return bytes.Repeat([]byte(word+" "), 1024) }

// access reads the medium's word as a client does, after it has written one that is not empty.
func (m contested) access(write string) (word string, err error) {
	ctx := m.Context()
	if m.rec.Kind == catalog.KindVolume {
		dev, _, err := openExport(ctx, m.s, m.rec.Name)
		if err != nil {
			return "", err
		}
		defer export.Release(dev)
		if write != "" {
			err = dev.Write(ctx, nil, wordBlock(write), 0, true)
		}
		return map[byte]string{'o': "old", 'n': "new"}[at(m.T, dev, 0)], err
	}
	h, err := m.s.volumes.OpenEngineByName(ctx, m.rec.Kind, m.rec.Name)
	if err != nil {
		return "", err
	}
	defer h.Leave()
	if d, ok := h.Engine.(*db.DB); ok {
		return m.accessDatabase(d, write)
	}
	c := h.Engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer c.Close()
	if write != "" {
		_, err = c.Make(fs.Root, write, fs.Make{})
	}
	for _, name := range []string{"new", "old"} {
		if _, err := c.Walk(fs.Root, name); err == nil {
			word = name
		}
	}
	return word, err
}

func (m contested) accessDatabase(d *db.DB, write string) (word string, err error) {
	key := []byte("words")
	err = d.Update(m.Context(), func(tx *db.Tx) error {
		if write != "" {
			_, removing := tx.SRem(key, []byte(map[string]string{"old": "new", "new": "old"}[write]))
			_, adding := tx.SAdd(key, []byte(write))
			return errors.Join(removing, adding)
		}
		members, err := tx.Members(db.Set, key)
		word = string(bytes.Join(members, nil))
		return err
	})
	return word, err
}

func (m contested) withHandle(fn func(*mediaset.Handle) error) error {
	o, err := m.s.volumes.Acquire(m.Context(), m.rec)
	if err != nil {
		return err
	}
	defer o.Release()
	return fn(o)
}

// crash ends the medium without writing anything more.
func (m contested) crash() {
	succeeds(m.T)(nil, m.withHandle(func(o *mediaset.Handle) error {
		o.Slot().Fail(atoll.ErrClosed)
		o.Volume().Abort()
		o.Drop()
		<-o.Ended()
		return nil
	}))
}

// An exclusiveOp takes a medium and calls step(0). It then durably writes the word "new", if it
// writes at all, and calls step(1). It aborts if a step fails, and commits otherwise.
type exclusiveOp func(m contested, step func(int) error) error

func inSteps(step func(int) error, write func() error) error {
	if err := step(0); err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	return step(1)
}

func (m contested) importVolume(step func(int) error) error {
	ctx := m.Context()
	r, err := m.s.control.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: m.rec.Name})
	if err != nil {
		return err
	}
	err = inSteps(step, func() error {
		dev, _, err := openExport(ctx, m.s, r.Export)
		if err != nil {
			return err
		}
		defer export.Release(dev)
		return dev.Write(ctx, nil, wordBlock("new"), 0, true)
	})
	if err != nil {
		_, aborting := m.s.control.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: m.rec.Name, ImportId: r.ImportId})
		return errors.Join(err, aborting)
	}
	_, err = m.s.control.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: m.rec.Name, ImportId: r.ImportId})
	return err
}

// withEarlierHandle stands for a client that opened the medium before anybody took it.
func (m contested) withEarlierHandle(fn func(*mediaset.EngineHandle) error) error {
	return m.withHandle(func(o *mediaset.Handle) error { return fn(&mediaset.EngineHandle{Open: o, Rec: m.rec}) })
}

func (m contested) importDatabase(step func(int) error) error {
	return m.withEarlierHandle(func(h *mediaset.EngineHandle) error {
		_, err := ingest.ImportDatabase(m.Context(), h, func(d *db.DB) error {
			return inSteps(step, func() error { _, err := m.accessDatabase(d, "new"); return err })
		})
		return err
	})
}

func (m contested) writePages(step func(int) error) error {
	ctx := m.Context()
	pages, err := ingest.ReadPages(ctx, m.s.volumes, m.rec.ID, medium.VersionSpec{Number: 1}, 0)
	if err != nil {
		return err
	}
	defer pages.Close()
	w, err := ingest.WritePages(ctx, m.s.volumes, m.rec, pages.Layout(), ingest.WriteOptions{})
	if err != nil {
		return err
	}
	err = inSteps(step, func() (err error) {
		listing := pages.Changes(ctx, 0, func(off, n int64, _ bool) bool {
			p := make([]byte, n)
			err = errors.Join(pages.ReadAt(ctx, p, off), w.WriteAt(ctx, p, off))
			return err == nil
		})
		return errors.Join(err, listing, w.Flush(ctx))
	})
	if err == nil {
		_, err = w.Commit(ctx, volume.BackupOptions{})
	}
	return errors.Join(err, w.Abort())
}

func (m contested) lock(step func(int) error) error {
	set := func(on bool) error {
		return m.withEarlierHandle(func(h *mediaset.EngineHandle) error { return ingest.LockForImport(m.Context(), h, on) })
	}
	if err := set(true); err != nil {
		return err
	}
	return errors.Join(step(0), step(1), set(false))
}

func (m contested) mirror(step func(int) error) error {
	if err := m.withHandle(func(o *mediaset.Handle) error { return ingest.MakeMirrored(m.Context(), o, "pair") }); err != nil {
		return err
	}
	return errors.Join(step(0), step(1), m.withHandle(func(o *mediaset.Handle) error { return ingest.MakeWritable(m.Context(), o) }))
}

func exclusiveOps(kind catalog.MediumKind) map[string]exclusiveOp {
	ops := map[string]exclusiveOp{"pages": contested.writePages, "mirror": contested.mirror, "lock": contested.lock}
	switch kind {
	case catalog.KindVolume:
		ops["import"] = contested.importVolume
		delete(ops, "lock")
	case catalog.KindDB:
		ops["import"] = contested.importDatabase
	}
	return ops
}

// refusesOthers tries every other use of a medium that holder has taken.
func (m contested) refusesOthers(holder string) {
	// A lock and a mirror are marks in the record. Their holders repeat them, and work under them.
	allowed := map[string][]string{"lock": {"lock", "restore"}, "mirror": {"mirror", "pages", "client"}}
	ops := exclusiveOps(m.rec.Kind)
	ops["client"] = func(m contested, _ func(int) error) error { return errorOf(m.access("")) }
	ops["restore"] = func(m contested, _ func(int) error) error {
		return errorOf(m.s.control.Versions.RestoreVersion(m.Context(), &atollv1.RestoreVersionRequest{Name: m.rec.Name + "@new"}))
	}
	for name, op := range ops {
		if slices.Contains(allowed[holder], name) {
			continue
		}
		err := op(m, func(int) error { return errors.New("it has begun") })
		if !errors.Is(err, atoll.ErrBusy) && !errors.Is(err, atoll.ErrReadOnly) {
			m.Errorf("%s during %s: %v, want a refusal", name, holder, err)
		}
	}
}

// Every exclusive operation keeps all others out at each step, and ends whole or not at all.
func TestExclusivePairs(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testExclusivePairs)
}

func testExclusivePairs(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	for _, kind := range []catalog.MediumKind{catalog.KindVolume, catalog.KindFS, catalog.KindDB} {
		for name, op := range exclusiveOps(kind) {
			for _, end := range []string{"commit", "abort 0", "abort 1", "crash 0", "crash 1"} {
				t.Run(fmt.Sprintf("%s/%s/%s", kind, name, end), func(t *testing.T) { newContested(t, s, kind).run(name, op, end) })
			}
		}
	}
}

func (m contested) run(name string, op exclusiveOp, end string) {
	writes := name == "import" || name == "pages"
	err := op(m, func(step int) error {
		m.refusesOthers(name)
		switch end {
		case fmt.Sprint("abort ", step):
			return errors.New("called off")
		case fmt.Sprint("crash ", step):
			m.crash()
		}
		return nil
	})
	word := "old"
	if end == "commit" {
		want(m.T, err, nil)
	} else if writes && err == nil {
		m.Error("it was committed")
	}
	if end == "commit" && writes {
		word = "new"
	}
	for _, when := range []string{"afterwards", "after another crash"} {
		if got, err := m.access(""); got != word || err != nil {
			m.Errorf("%s, the medium holds %q (%v), want %q", when, got, err, word)
		}
		m.crash()
	}
}
