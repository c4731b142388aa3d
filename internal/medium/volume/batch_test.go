package volume

import (
	"encoding/binary"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Runs are written durably and counted, or declined without a trace.
func TestTryWriteRuns(t *testing.T) {
	const block = atoll.BlockSize
	for name, test := range map[string]struct {
		mode   Mode
		second int64 // The first run is page 2, and page 1 is locked.
		done   bool
	}{
		"apart":          {Writethrough, 0, true},
		"overlapping":    {Writethrough, 2 * block, false},
		"locked":         {Writethrough, block, false},
		"unaligned":      {Writethrough, 4*block + 512, false},
		"beyond the end": {Writethrough, 1 << 20, false},
		"writeback":      {Writeback, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, s, a, b := t.Context(), newMemStore(1<<20, 1), page(7), page(8)
			defer a.Release()
			defer b.Release()
			v := mustOpen(t, s, Options{Mode: test.mode})
			no(t, v.pages.prepare(ctx, 0, 8))
			no(t, v.locks.lock(ctx, pageRange{1, 2}))
			done, err := v.TryWriteRuns(ctx, []Run{{a, a.Bytes(), 2 * block}, {b, b.Bytes(), test.second}})
			v.locks.unlock(pageRange{1, 2})
			want, writes := []uint64{0, 0, 0}, int64(0)
			if test.done {
				want, writes = []uint64{8, 0, 7}, 2
			}
			if done != test.done || err != nil || v.stats.writes.Load() != writes || v.pool.owed.Load() != 0 {
				t.Errorf("done %v, error %v, %d writes counted, %d bytes still booked", done, err, v.stats.writes.Load(), v.pool.owed.Load())
			}
			s = s.crash()
			v.Abort()
			v = mustOpen(t, s, Options{})
			got := make([]byte, len(want)*block)
			no(t, v.Read(ctx, got, 0))
			for i := range want {
				if n := binary.LittleEndian.Uint64(got[i*block:]); n != want[i] {
					t.Errorf("page %d has %d after a crash, want %d", i, n, want[i])
				}
			}
			no(t, v.Close(ctx))
		})
	}
}
