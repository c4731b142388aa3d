package catalog

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// lateStore counts transactions, and delays their answers.
type lateStore struct {
	KV
	delay, sent atomic.Int64
}

func (s *lateStore) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	s.sent.Add(1)
	res, err := s.KV.Txn(ctx, t)
	if err := retry.Sleep(ctx, time.Duration(s.delay.Load())); err != nil {
		return TxnResult{}, err
	}
	return res, err
}

// Once a store is known to be slow, it gets each request once. When it is quick again, a lost request is soon repeated.
func TestSlowStoreGetsRequestsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := kv.NewMemory(kv.MemoryOptions{})
		defer memory.Close()
		store := &lateStore{KV: memory.Client("a")}
		c := openCatalog(t, store)
		defer c.Close()
		writeAndRead := func(delay time.Duration, times int) (sent int64) {
			store.delay.Store(int64(delay))
			store.sent.Store(0)
			for range times {
				if err := c.Note(t.Context(), Event{Text: "noted"}); err != nil {
					t.Fatal(err)
				}
				must(c.read(t.Context(), keyCluster))(t)
			}
			return store.sent.Load()
		}
		writeAndRead(1200*time.Millisecond, 1)
		if sent := writeAndRead(1200*time.Millisecond, 10); sent != 20 {
			t.Errorf("20 requests were sent as %d", sent)
		}
		if sent := writeAndRead(2*tryTimeout, 10); sent != 20 {
			t.Errorf("20 requests to a store that got slower were sent as %d", sent)
		}
		writeAndRead(time.Millisecond, 40)
		if sent := writeAndRead(tryFirst+time.Millisecond, 1); sent != 4 {
			t.Errorf("2 late requests to a quick store were sent as %d", sent)
		}
	})
}
