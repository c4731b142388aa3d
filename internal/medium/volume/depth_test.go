package volume

import (
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// deepStore is a log that wants so many bytes in flight.
type deepStore struct {
	*memStore
	depth int64
}

func (s deepStore) Depth() int64 { return s.depth }

var _ interface{ Depth() int64 } = onMedium{}

// The write cache gives a log as many bytes at a time as it wants, within the cache's limit.
func TestWriteCacheKeepsTheLogBusy(t *testing.T) {
	const mib, size = 1 << 20, 48 << 20
	for _, c := range []struct{ depth, limit, want int64 }{{0, size, heldMin}, {24 * mib, size, 24 * mib}, {24 * mib, 12 * mib, 12 * mib}} {
		synctest.Test(t, func(t *testing.T) {
			s := newMemStore(size, 1)
			s.segSize = 4096
			v := mustOpen(t, deepStore{s, c.depth}, Options{Mode: Writeback, DirtyBytes: c.limit})
			defer v.Close(t.Context())
			s.setLazy(true)
			written := make(chan error, 1)
			go func() {
				buf := host.Alloc(mib)
				defer buf.Release()
				var err error
				for off := int64(0); off < size && err == nil; off += mib {
					err = v.Write(t.Context(), buf, buf.Bytes(), off, false)
				}
				written <- err
			}()
			synctest.Wait()
			s.ack(1) // The flusher submits what has come whenever an entry commits.
			synctest.Wait()
			s.ack(1)
			synctest.Wait()
			var inFlight int64
			s.mu.Lock()
			for _, e := range s.pending {
				inFlight += int64(e.blocks) * atoll.BlockSize
			}
			s.mu.Unlock()
			if inFlight > c.want || inFlight < c.want-2*atoll.MaxBatchBlocks*atoll.BlockSize {
				t.Errorf("a log of depth %d behind a cache of %d has %d bytes in flight, want nearly %d", c.depth, c.limit, inFlight, c.want)
			}
			s.setLazy(false)
			s.ack(s.waiting())
			if err := <-written; err != nil {
				t.Error(err)
			}
		})
	}
}
