package kv

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func kvScan(t *testing.T, s kvStore) {
	put := func(key, value string) Op { return Op{Key: "/scan/" + key, Value: []byte(value)} }
	old := mustTxn(t, s.a, Txn{Then: []Op{put("a", "1"), put("b", "1"), put("c", "1")}}).Rev
	mustTxn(t, s.a, Txn{Then: []Op{put("aa", "2"), put("b", "2"), {Key: "/scan/c", Delete: true}}})
	mustTxn(t, s.a, Txn{Then: []Op{put("b", "3")}})
	for scan, want := range map[Scan]string{
		{}:                                     "a=1 aa=2 b=3 ",
		{Rev: old}:                             "a=1 b=1 c=1 ",
		{Rev: old, After: "/scan/a", Limit: 1}: "b=1 ",
		{After: "/z"}:                          "",
	} {
		scan.Prefix = "/scan/"
		got := ""
		for _, kv := range mustTxn(t, s.b, Txn{Scan: []Scan{scan}}).Scanned[0] {
			got += fmt.Sprintf("%s=%s ", kv.Key[len(scan.Prefix):], kv.Value)
		}
		if got != want {
			t.Errorf("%+v: %q, want %q", scan, got, want)
		}
	}
	s.compact(t)
	_, err := s.b.Txn(testContext(t), Txn{Scan: []Scan{{Prefix: "/scan/", Rev: old}}})
	wantErr(t, err, atoll.ErrConflict)
}

// Each of many concurrent readers gets its own keys, as it has just written them.
func kvMergedReads(t *testing.T, s kvStore) {
	ctx := testContext(t)
	var wg sync.WaitGroup
	for i := range 200 {
		wg.Go(func() {
			dir := fmt.Sprintf("/merged/%d/", i)
			put, err := s.a.Txn(ctx, Txn{Then: []Op{{Key: dir + "k", Value: []byte(dir)}}})
			if err != nil {
				t.Error(err)
				return
			}
			res, err := s.b.Txn(ctx, Txn{Read: []string{"/merged/none", dir + "k"}, Scan: []Scan{{Prefix: dir + "none", Limit: 1}, {Prefix: dir, Limit: 1}}})
			if err != nil || res.Got[0].Mod != 0 || res.Got[1].Mod != put.Rev || len(res.Scanned[0]) != 0 ||
				len(res.Scanned[1]) != 1 || string(res.Scanned[1][0].Value) != dir {
				t.Errorf("%s: %+v, %v", dir, res, err)
			}
		})
	}
	wg.Wait()
}

// Queued reads go out as one request. A caller that gives up, in the queue or as the
// sender of a batch, fails nobody else and keeps no slot.
func TestReadQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q readQueue
		var wg sync.WaitGroup
		answer, sent := make(chan struct{}), make(chan int, 16)
		send := func(ctx context.Context, txn Txn) (TxnResult, error) {
			sent <- len(txn.Read)
			select {
			case <-answer:
			case <-ctx.Done():
				return TxnResult{}, atoll.ErrTimeout
			}
			var res TxnResult
			for _, key := range txn.Read {
				res.Got = append(res.Got, KeyValue{Key: key})
			}
			return res, nil
		}
		read := func(key string) context.CancelFunc {
			ctx, cancel := context.WithCancel(t.Context())
			wg.Go(func() {
				res, err := q.read(ctx, Txn{Read: []string{key}}, send)
				if ctx.Err() == nil && (err != nil || res.Got[0].Key != key) {
					t.Errorf("read %s: %+v, %v", key, res, err)
				}
			})
			synctest.Wait()
			return cancel
		}
		for range readsInFlight {
			read("first")
			<-sent
		}
		read("a")
		read("a")
		read("gone")()
		read("b")
		cancelSender := read("c")
		answer <- struct{}{}
		if n := <-sent; n != 3 {
			t.Errorf("a batch of %d keys, want a, b and c", n)
		}
		cancelSender()
		synctest.Wait()
		close(answer)
		wg.Wait()
		if q.running != 0 || len(q.waiting) != 0 {
			t.Errorf("%d slots taken, %d reads waiting", q.running, len(q.waiting))
		}
	})
}
