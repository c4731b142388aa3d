package pebblefs_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

const maxFailedReads = 1000

// unreadableTables fails the reads of tables, until there have been too many.
type unreadableTables struct {
	vfs.FS
	reads *atomic.Int64
}

type unreadableTable struct {
	vfs.File
	reads *atomic.Int64
}

func (f unreadableTables) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err == nil && strings.HasSuffix(name, ".sst") {
		file = unreadableTable{file, f.reads}
	}
	return file, err
}

func (f unreadableTable) ReadAt(p []byte, off int64) (int, error) {
	if f.reads.Add(1) > maxFailedReads {
		return f.File.ReadAt(p, off)
	}
	return 0, atoll.ErrUnavailable
}

// Pebble repeats the reads for its statistics without a pause of its own.
func TestFailedReadsAreRetriedSlowly(t *testing.T) {
	for name, tables := range map[string]uint64{"the index has failed": 1, "compactions fail too": 8} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files, reads := vfs.NewMem(), new(atomic.Int64)
				o := pebbleOptions(files)
				o.DisableAutomaticCompactions = true
				db, err := pebble.Open("index", o)
				check(t, err)
				for i := range tables {
					check(t, db.Set(key(0), key(i), nil), db.Set(key(9), key(i), nil), db.Flush())
				}
				check(t, db.Close())

				x, err := pebblefs.OpenIndexOn(unreadableTables{files, reads}, pebblefs.IndexOptions{})
				check(t, err)
				if tables == 1 {
					x.Fail(atoll.ErrIO)
				}
				time.Sleep(5 * time.Second)
				if n := reads.Load(); n < 10 || n > maxFailedReads {
					t.Errorf("%d reads in 5 s", n)
				}
				_ = x.Close(t.Context())
			})
		})
	}
}

// If another job's error were taken for the compaction's, the compaction would pause instead, under Pebble's lock.
func TestFailedReadPausesBesideFailedCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, err := pebblefs.OpenIndexOn(vfs.NewMem(), pebblefs.IndexOptions{})
		check(t, err)
		events, begun := x.Listener(), time.Now()
		events.CompactionEnd(pebble.CompactionInfo{Err: atoll.ErrUnavailable})
		events.BackgroundError(atoll.ErrUnavailable)
		if time.Since(begun) == 0 {
			t.Error("the read is retried without a pause")
		}
		check(t, x.Close(t.Context()))
	})
}
