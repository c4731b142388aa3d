package pebblefs

import (
	"bytes"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble wakes the goroutine that writes its log, and then enters the batch into the memtable. That goroutine
// waits for another thread to wake, which can take a fifth of the durable write. If the committer yields first,
// the write starts at once and hides the work on the memtable. The comparer is the only code of ours that
// Pebble calls at that point.

// yieldRecords is the size from which a batch takes longer to enter than a thread takes to wake.
const yieldRecords = 8

// yieldingComparer is Pebble's default, under the same name. It yields once whenever x.yield has been set.
func (x *Index) yieldingComparer() *pebble.Comparer {
	c := *pebble.DefaultComparer
	c.Compare = func(a, b []byte) int {
		if x.yield.Load() && x.yield.Swap(false) {
			runtime.Gosched()
		}
		return bytes.Compare(a, b)
	}
	return &c
}
