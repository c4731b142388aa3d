package nbd

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/gateway/nbd/nbdtest"
)

// batchDisk records the sizes of its batches.
type batchDisk struct {
	*nbdtest.Memory
	delay   time.Duration
	decline bool
	err     error
	sizes   chan int
}

func (d *batchDisk) CanBatch() bool { return true }

func (d *batchDisk) WriteBatch(ctx context.Context, list []BlockWrite) (done bool, err error) {
	d.sizes <- len(list)
	if time.Sleep(d.delay); d.decline || d.err != nil {
		return false, d.err
	}
	for _, w := range list {
		err = errors.Join(err, d.Write(ctx, w.Buf, w.Buf.Bytes(), w.Off, true))
	}
	return true, err
}

func TestBatches(t *testing.T) {
	const block, deep, ms = atoll.BlockSize, pipelineBytes / atoll.BlockSize, time.Millisecond
	for name, test := range map[string]struct {
		disk         batchDisk
		limits       qos.Limits
		writes, size int
		want         []int // These batches begin within twice maxQueueWait.
	}{
		"queued":    {disk: batchDisk{delay: ms}, writes: 6, size: block, want: []int{1, 5}},
		"pipelined": {disk: batchDisk{delay: ms}, writes: deep + 4, size: block, want: []int{1, deep, 3}},
		"hung":      {disk: batchDisk{delay: time.Second}, writes: 6, size: block, want: []int{1, 5}},
		"declined":  {disk: batchDisk{delay: ms, decline: true}, writes: 6, size: block, want: []int{1, 5}},
		"failed":    {disk: batchDisk{delay: ms, err: atoll.ErrNoSpace}, writes: 6, size: block, want: []int{1, 5}},
		"unaligned": {writes: 6, size: 512},
		"large":     {writes: 6, size: 2 * inlineBytes},
		"throttled": {writes: 6, size: block, limits: qos.Limits{qos.IOPSWrite: {Rate: 1000}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sh, m := newShelf("disk", 1<<20)
				d, q := &test.disk, qos.New()
				d.Memory, d.sizes = m, make(chan int, test.writes)
				if err := q.Set(test.limits); err != nil {
					t.Fatal(err)
				}
				sh.add("disk", Limited(d, q), Info{})
				c := pipe(t, sh, "disk")
				var wg sync.WaitGroup
				defer wg.Wait()
				for i := range test.writes {
					wg.Go(func() { writeAndCompare(t, c, i, test.size, d.err) })
					synctest.Wait()
				}
				time.Sleep(2 * maxQueueWait)
				var got []int
				for len(d.sizes) > 0 {
					got = append(got, <-d.sizes)
				}
				if !slices.Equal(got, test.want) {
					t.Errorf("batches of %v, want %v", got, test.want)
				}
			})
		})
	}
}

// writeAndCompare writes piece i of a device, and checks that it is there exactly if the write succeeded.
func writeAndCompare(t *testing.T, c *Client, i, size int, want error) {
	p, got := bytes.Repeat([]byte{byte(i + 1)}, size), make([]byte, size)
	if err := c.WriteAt(t.Context(), p, int64(i*size), false); !errors.Is(err, want) {
		t.Errorf("write %d: %v, want %v", i, err, want)
	}
	if err := c.ReadAt(t.Context(), got, int64(i*size)); err != nil || bytes.Equal(got, p) != (want == nil) {
		t.Errorf("piece %d begins with %d: %v", i, got[0], err)
	}
}

func TestAwaitBurst(t *testing.T) {
	for name, test := range map[string]struct {
		depth    int
		arrivals []int // This many writes arrive in each pause.
		pauses   int
	}{
		"shallow queue":      {depth: minBurst - 1, arrivals: []int{1}, pauses: 0},
		"the burst is whole": {depth: 8, arrivals: []int{3, 4, 1}, pauses: 2},
		"the client stops":   {depth: 8, arrivals: []int{3, 0, 4}, pauses: 2},
		"the batch is full":  {depth: 128, arrivals: []int{20, 20, 20}, pauses: 2},
	} {
		q, pauses := writeQueue{requests: make([]*request, 1), depth: test.depth}, 0
		q.mu.Lock()
		q.awaitBurst(func(time.Duration) {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.requests = append(q.requests, make([]*request, test.arrivals[pauses])...)
			pauses++
		})
		q.mu.Unlock()
		if pauses != test.pauses {
			t.Errorf("%s: %d pauses, want %d", name, pauses, test.pauses)
		}
	}
}

func TestSlowFlushesKeepAQueueTogether(t *testing.T) {
	q := writeQueue{requests: []*request{{start: time.Now().Add(time.Hour)}}, bytes: pipelineBytes}
	for _, test := range []struct {
		took            time.Duration
		batches, pauses int
		overlaps        bool
	}{
		{time.Second, 1, 1, true}, // One stall is no slow disk.
		{5 * time.Millisecond, 8, slowGaps, false},
		{time.Millisecond, 1, 1, true},
	} {
		q.running = maxBatchWrites / 2
		for range test.batches {
			q.noteBatch(test.took)
		}
		q.mu.Lock()
		overlaps, pauses := q.due(), 0
		q.running = 0
		q.awaitBurst(func(time.Duration) { pauses++ })
		q.mu.Unlock()
		if overlaps != test.overlaps || pauses != test.pauses {
			t.Errorf("%+v: half a queue overlaps the other: %v; %d pauses", test, overlaps, pauses)
		}
	}
}
