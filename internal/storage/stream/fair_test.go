package stream

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/storage/segment"
)

// Forty writers saturate a disk that takes batches in order. All times are virtual.
func TestLightWriterBesideHeavyOnes(t *testing.T) {
	const heavy, perBatch, interval, writes = 40, 500 * time.Microsecond, 5 * time.Millisecond, 50
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1)
		c.nodes[1].delay = func(string) time.Duration { return perBatch }
		open := func() *Writer {
			w := c.writer(func(o *WriterOptions) { o.Policy.Replicas = 1 })
			t.Cleanup(func() { _ = w.Close(context.Background()) })
			return w
		}
		light := open()
		var batches [heavy]atomic.Int64
		var stop atomic.Bool
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop.Store(true)
		for i := range heavy {
			w := open()
			wg.Go(func() {
				for e := new(Entry); !stop.Load(); batches[i].Add(1) {
					payload(e, 1, 1)
					for range 11 {
						e.Add(segment.Record{Kind: 20}, nil, nil)
					}
					if err := w.Append(context.Background(), e); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		begun, worst := time.Now(), time.Duration(0)
		for i := range writes {
			sent := time.Now()
			if mustAppend(t, light, 1, 1); i > 5 {
				worst = max(worst, time.Since(sent))
			}
			time.Sleep(time.Until(sent.Add(interval)))
		}
		if worst > heavy*perBatch/2 {
			t.Errorf("a light write took %v", worst)
		}
		share := (int64(time.Since(begun)/perBatch) - writes) / heavy
		t.Logf("the slowest light write took %v, and all %v", worst, time.Since(begun))
		for i := range batches {
			if n := batches[i].Load(); n < share-2 {
				t.Errorf("heavy writer %d made %d batches, want about %d", i, n, share)
			}
		}
	})
}

// A heavy writer's single batch takes longer than the light one has for a write. All times are virtual.
func TestLightWriterCatchesUp(t *testing.T) {
	const interval, writes = 5 * time.Millisecond, 80
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1)
		var heavyBatches atomic.Int64
		c.nodes[1].perBlock = 30 * time.Microsecond
		open := func() *Writer {
			w := c.writer(func(o *WriterOptions) { o.Policy.Replicas, o.Policy.Segment = 1, 4096 })
			t.Cleanup(func() { _ = w.Close(context.Background()) })
			return w
		}
		light, heavy := open(), open()
		var stop atomic.Bool
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop.Store(true)
		for range 4 {
			wg.Go(func() {
				for e := new(Entry); !stop.Load(); heavyBatches.Add(1) {
					payload(e, 1, 256)
					if err := heavy.Append(context.Background(), e); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		begun := time.Now()
		for i := range writes {
			time.Sleep(time.Until(begun.Add(time.Duration(i) * interval)))
			mustAppend(t, light, 1, 1)
		}
		took := time.Since(begun)
		if took > writes*interval*21/20 {
			t.Errorf("the light writes took %v, want %v", took, writes*interval)
		}
		if busy := time.Duration(heavyBatches.Load()) * 256 * c.nodes[1].perBlock; busy < took*2/3 {
			t.Errorf("the heavy writer had the disk for %v of %v", busy, took)
		}
	})
}
