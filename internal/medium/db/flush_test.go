package db

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// What a database wrote is in tables when it is closed: who opens it next need not
// read it from Pebble's log.
func TestFlush(t *testing.T) {
	const replayed = 1 << 20 // as pebblefs.Shorten has it
	mem := vfs.NewMem()
	d, err := OpenFS(mem, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for range 8 { // batches that are not so large that Pebble makes tables of them at once
		err = errors.Join(err, d.Update(t.Context(), func(tx *Tx) error {
			for i := range replayed / 4 / 1000 {
				tx.Set(fmt.Append(nil, i), Raw(make([]byte, 1000)), false)
			}
			return nil
		}))
	}
	tables := func() (n int) {
		names, err := mem.List("index")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") {
				n++
			}
		}
		return n
	}
	if n := d.index.Metrics().WAL.Size; err != nil || n < replayed || tables() != 0 {
		t.Fatalf("%d bytes in the log, %d tables, %v", n, tables(), err)
	}
	if err := d.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if tables() == 0 {
		t.Error("all is left in the log")
	}
}
