package volume

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// seekCounter counts the reads of a store.
type seekCounter struct {
	Store
	reads atomic.Int64
}

func (s *seekCounter) ReadSums(ctx context.Context, o atoll.Ordinal, b atoll.BlockNo, dst []byte, sums []uint32) error {
	s.reads.Add(1)
	return s.Store.ReadSums(ctx, o, b, dst, sums)
}

func TestColdMapIsReadInRuns(t *testing.T) {
	const leaves = 512
	for layout, stride := range map[string]int64{"dense": 2 << 20, "sparse": 1 << 30} {
		synctest.Test(t, func(t *testing.T) {
			ctx, store, page := t.Context(), newMemStore(leaves*stride, 1), make([]byte, atoll.BlockSize)
			v := mustOpen(t, store, Options{})
			page[0] = 1
			for i := range int64(leaves) {
				no(t, v.Write(ctx, nil, page, i*stride, false))
			}
			version, err := v.Backup(ctx, BackupOptions{})
			no(t, err)
			no(t, v.Settled(ctx))
			no(t, v.Close(ctx))

			counter := &seekCounter{Store: store.crash()}
			v = mustOpen(t, counter, Options{})
			defer v.Abort()
			for _, number := range []uint64{version.Number, 0} {
				var pages int64
				counter.reads.Store(0)
				no(t, v.Diff(ctx, 0, number, 0, v.Size(), func(off, n int64, _ bool) bool {
					if off == pages*stride && n == atoll.BlockSize {
						pages++
					}
					return true
				}))
				if pages != leaves || counter.reads.Load() > leaves/8 {
					t.Errorf("%s map of version %d: %d reads find %d of %d pages", layout, number, counter.reads.Load(), pages, leaves)
				}
			}
		})
	}
}
