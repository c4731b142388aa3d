package volume

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/storage/stream"
)

// A snapshot outlasts a write that waits for a stalled node.
func TestSnapshotDuringStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore(1<<20, 1)
		v := mustOpen(t, s, Options{})
		stall := func(on bool) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.lazy = on
		}
		stall(true)
		var wg sync.WaitGroup
		wg.Go(func() {
			b := page(1)
			defer b.Release()
			no(t, v.Write(t.Context(), b, b.Bytes(), 0, false))
		})
		wg.Go(func() {
			time.Sleep(stream.DefaultReplicaTimeout + time.Second)
			stall(false)
			s.ack(s.waiting())
		})
		synctest.Wait()
		if _, err := v.Backup(t.Context(), BackupOptions{}); err != nil {
			t.Error(err)
		}
		wg.Wait()
		no(t, v.Close(t.Context()))
	})
}
