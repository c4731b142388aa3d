package pebblefs_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// slowTables creates no table until released is closed.
type slowTables struct {
	vfs.FS
	released chan struct{}
}

func (f slowTables) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		<-f.released
	}
	return f.FS.Create(name, category)
}

func TestIndexMayStallDuringFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := slowTables{vfs.NewMem(), make(chan struct{})}
		x, err := pebblefs.OpenIndexOn(files, pebblefs.IndexOptions{Pebble: &pebble.Options{}})
		if err != nil {
			t.Fatal(err)
		}
		defer x.Close(t.Context())
		if err := x.DB.Set([]byte("key"), nil, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		before := x.MayStall()
		if _, err := x.AsyncFlush(); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		during := x.MayStall()
		close(files.released)
		if synctest.Wait(); before || !during || x.MayStall() {
			t.Errorf("MayStall is %v before a flush, %v during it, and %v afterwards", before, during, x.MayStall())
		}
	})
}
