package pebblefs

import (
	"cmp"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A bulk load writes sorted tables itself and hands them to Pebble, so that records pass through neither the
// log nor a memtable. Nothing removes the files that a crash leaves half done: the caller must restore an
// earlier version after a crash.

// TempFile is a file beside the store. Lack of space for it does not stop the index.
type TempFile struct {
	vfs.File
	files vfs.FS
	name  string
}

// NewTempFile returns an empty file. The index must be prepared.
func (x *Index) NewTempFile() (*TempFile, error) {
	name := fmt.Sprint("temp-", x.tempFiles.Add(1))
	f, err := x.options.FS.Create(name, "pebble-compaction")
	if err != nil {
		return nil, err
	}
	return &TempFile{f, x.options.FS, name}, nil
}

// Remove closes and removes the file.
func (f *TempFile) Remove() error { return cmp.Or(f.Close(), f.files.Remove(f.name)) }

// ClaimSpace keeps n bytes from being admitted to others until release, for a file that is under way.
func (x *Index) ClaimSpace(n int64) (release func()) {
	u := &x.upkeep
	u.logging.Add(n)
	u.report()
	return func() {
		u.logging.Add(-n)
		u.report()
	}
}

// Table is a table that is being written. It ends with Ingest or Discard.
type Table struct {
	index  *Index
	file   *TempFile
	writer *sstable.Writer
}

// NewTable begins a table like those that Pebble writes. It waits while level 0 is too deep.
func (x *Index) NewTable() (*Table, error) {
	if err := x.throttle(); err != nil {
		return nil, err
	}
	f, err := x.NewTempFile()
	if err != nil {
		return nil, err
	}
	o := x.options.Clone()
	o.EnsureDefaults()
	return &Table{x, f, sstable.NewWriter(objstorageprovider.NewFileWritable(f.File), o.MakeWriterOptions(0, x.TableFormat()))}, nil
}

// Set adds a record. Keys must ascend, and begin with the same byte (see tablesByLetter).
func (t *Table) Set(key, value []byte) error { return t.writer.Set(key, value) }

// Discard closes and removes the table without ingesting it.
func (t *Table) Discard() {
	_ = t.writer.Close() // This closes the file too; the caller has an earlier error.
	_ = t.file.files.Remove(t.file.name)
}

// Ingest adds the records to the store, as newer than all existing ones. They become durable with the next
// durable commit.
func (t *Table) Ingest(ctx context.Context) error {
	defer t.index.upkeep.wake()
	err := t.writer.Close()
	if err == nil {
		t.index.AwaitQueued()
		err = t.index.DB.Ingest(ctx, []string{t.file.name})
	}
	if err != nil {
		_ = t.file.files.Remove(t.file.name) // The first error is the one to report.
		return cmp.Or(t.index.Err(), fmt.Errorf("ingest a table: %w", err))
	}
	return t.index.Err()
}

// PostponeCompactions keeps compactions from beginning until it is called with false, or until
// they are urgent. One compaction of many overlapping tables writes less than several of a few.
func (x *Index) PostponeCompactions(on bool) {
	x.upkeep.postponed.Store(on)
	x.upkeep.wake()
}

// postponing pauses compactions if they are postponed, and reports that. It ends the postponement
// before writers would have to wait, and when the space for catching up gets short.
func (x *Index) postponing() bool {
	u := &x.upkeep
	if !u.postponed.Load() {
		return false
	}
	if m := x.Metrics(); int(m.Levels[0].Sublevels) >= u.stopAt-1 || x.short(m) {
		u.postponed.Store(false)
		return false
	}
	x.scheduler.pause()
	return true
}

func (x *Index) short(m *pebble.Metrics) bool {
	return x.fs != nil && !x.fs.vol.HasSpace(2*firstCompaction(m)+shortBytes)
}
