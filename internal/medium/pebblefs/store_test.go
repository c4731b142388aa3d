package pebblefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Compactions that were due when a store was opened are done then, though nothing is written; and
// no table has keys of two letters.
func TestOpenStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		db, err := pebblefs.OpenIndexOn(fs, pebblefs.IndexOptions{Pebble: &pebble.Options{DisableAutomaticCompactions: true}})
		check(t, err)
		for i := range 8 {
			check(t, db.Set([]byte("C"), nil, nil), db.Set(fmt.Append(nil, "K", i), nil, nil), db.Flush())
		}
		check(t, db.Close(t.Context()))
		db, err = pebblefs.OpenIndexOn(fs, pebblefs.IndexOptions{})
		check(t, err)
		synctest.Wait()
		if n := db.Metrics().Levels[0].Sublevels; n > 1 {
			t.Errorf("%d tables lie above one another", n)
		}
		levels, err := db.SSTables()
		check(t, err, db.Close(t.Context()))
		for _, tables := range levels {
			for _, table := range tables {
				if table.Smallest.UserKey[0] != table.Largest.UserKey[0] {
					t.Errorf("a table reaches from %v to %v", table.Smallest, table.Largest)
				}
			}
		}
	})
}

// A file that is read ahead reads as any other, in whatever order.
func TestSequential(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		v := fstest.New(t, c)
		defer v.Close()
		fs, err := pebblefs.Open(t.Context(), v.Volume, pebblefs.Options{})
		check(t, err)
		source := rand.NewChaCha8([32]byte{})
		data, rng := make([]byte, 1_300_001), rand.New(source)
		source.Read(data)
		f, err := fs.Create("table", vfs.WriteCategoryUnspecified)
		check(t, err)
		_, err = f.Write(data)
		check(t, err, f.Sync(), f.Close())
		f, err = fs.Open("table", vfs.SequentialReadsOption)
		check(t, err)
		for range 300 {
			off, size := rng.Int64N(1_400_000), 1+rng.IntN(1<<rng.IntN(20))
			got, want := make([]byte, size), make([]byte, size)
			n, err := f.ReadAt(got, off)
			if m, werr := bytes.NewReader(data).ReadAt(want, off); err != werr || !bytes.Equal(got[:n], want[:m]) {
				t.Fatalf("%d bytes at %d: %d, %v; want %d, %v", size, off, n, err, m, werr)
			}
		}
		check(t, f.Close(), fs.Close(t.Context()))
	})
}
