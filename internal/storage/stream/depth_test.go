package stream

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	linkBytesPerSecond = 125e6
	diskBytesPerSecond = 400e6
)

// modelNode is a node behind a link of 1 Gbit/s, in virtual time. It commits all that has arrived in one round, as a
// real node does, and stores nothing.
type modelNode struct {
	wire.Node
	flush   time.Duration
	sent    chan *wire.Append
	arrived chan *wire.Append

	mu                     sync.Mutex
	idle                   time.Time // The disk's queue ends at this time.
	batches, rounds        int
	inFlight, peakInFlight int // These are bytes.
}

func newModelNode(t *testing.T, flush time.Duration) *modelNode {
	n := &modelNode{flush: flush, sent: make(chan *wire.Append, 1024), arrived: make(chan *wire.Append, 1024)}
	var all sync.WaitGroup
	all.Go(n.transfer)
	all.Go(n.commit)
	t.Cleanup(func() {
		close(n.sent)
		all.Wait()
	})
	return n
}

// occupy waits for the disk's queue, and then holds it for some time.
func (n *modelNode) occupy(cost time.Duration) {
	n.mu.Lock()
	wait := max(time.Until(n.idle), 0) + cost
	n.idle = time.Now().Add(wait)
	n.mu.Unlock()
	time.Sleep(wait)
}

func (n *modelNode) Create(context.Context, atoll.SegmentID, atoll.Epoch, atoll.BlockNo) error {
	n.occupy(n.flush)
	n.occupy(n.flush)
	return nil
}

func (n *modelNode) Seal(context.Context, atoll.SegmentID, atoll.Epoch, atoll.BlockNo) error {
	n.occupy(n.flush)
	return nil
}

func (n *modelNode) Append(a *wire.Append) {
	n.mu.Lock()
	n.batches++
	n.inFlight += a.Vec.Size()
	n.peakInFlight = max(n.peakInFlight, n.inFlight)
	n.mu.Unlock()
	a.Vec.Retain()
	n.sent <- a
}

func (n *modelNode) transfer() {
	defer close(n.arrived)
	for a := range n.sent {
		time.Sleep(time.Duration(a.Vec.Size()) * time.Second / linkBytesPerSecond)
		n.arrived <- a
	}
}

func (n *modelNode) commit() {
	for first := range n.arrived {
		round, bytes := []*wire.Append{first}, first.Vec.Size()
		for len(n.arrived) > 0 {
			a := <-n.arrived
			round, bytes = append(round, a), bytes+a.Vec.Size()
		}
		n.occupy(time.Duration(bytes)*time.Second/diskBytesPerSecond + n.flush)
		n.mu.Lock()
		n.rounds, n.inFlight = n.rounds+1, n.inFlight-bytes
		n.mu.Unlock()
		for _, a := range round {
			a.Vec.Release()
			a.Done <- a
		}
	}
}

// writeToModel appends entries of some blocks to a modelNode, depth of them at a time.
func writeToModel(t *testing.T, flush time.Duration, entries, blocks, depth int) *modelNode {
	c, n := newFakeCluster(t, 1), newModelNode(t, flush)
	c.view.AddLocal(1, n)
	w := c.writer(func(o *WriterOptions) { o.Policy = catalog.Policy{Replicas: 1} })
	defer mustClose(t, w)
	buf := host.Alloc(blocks * atoll.BlockSize)
	defer buf.Release()
	began := time.Now()
	var taken atomic.Int64
	var all sync.WaitGroup
	for i := range depth {
		all.Go(func() {
			var e Entry
			for taken.Add(1) <= int64(entries) {
				time.Sleep(time.Duration(i) * time.Microsecond) // Entries come one by one.
				e.Reset()
				e.Add(segment.Record{Kind: 20, Blocks: uint16(blocks)}, buf, buf.Bytes())
				if err := w.Append(t.Context(), &e); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	links := float64(entries*blocks*atoll.BlockSize) / time.Since(began).Seconds() / linkBytesPerSecond
	t.Logf("%.2f of the link; %d batches in %d rounds; at most %.1f MiB in flight", links, n.batches, n.rounds, float64(n.peakInFlight)/(1<<20))
	return n
}

// A stream gets many bytes into each slow flush, and keeps the queues of a quick disk short.
func TestBytesInFlightFollowTheFlushes(t *testing.T) {
	const entries, headers = 512, maxInflight * atoll.BlockSize
	for _, c := range []struct {
		flush            time.Duration
		rounds, inFlight int // These are upper bounds.
	}{
		{300 * time.Microsecond, entries, 12 << 20},
		{5 * time.Millisecond, entries, 14 << 20},
		{30 * time.Millisecond, entries / 5, 32 << 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := writeToModel(t, c.flush, entries, 256, 48)
			if n.rounds > c.rounds || n.peakInFlight > c.inFlight+headers {
				t.Errorf("flushes of %v: want at most %d rounds and %d MiB", c.flush, c.rounds, c.inFlight>>20)
			}
		})
	}
}

func TestSmallWritesStayInFewBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := writeToModel(t, 30*time.Millisecond, 2000, 1, 200)
		if n.batches > 2000/32 {
			t.Errorf("%d batches", n.batches)
		}
	})
}

// submitPaused submits entries of 1 MiB one by one while a node is paused. It returns them, and how many batches the
// node has got.
func submitPaused(t *testing.T, w *Writer, node *fakeNode, count int) ([]Entry, int) {
	node.pause()
	entries := make([]Entry, count)
	for i := range entries {
		payload(&entries[i], uint64(i), bulkBlocks)
		if err := w.Submit(t.Context(), &entries[i]); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
	}
	return entries, int(node.queued.Load())
}

// A node that never answers keeps its batches. The lane must not add to them faster than with fewBatches.
func TestFewBatchesWhileOneIsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2)
		w := c.writer(func(o *WriterOptions) { o.Policy = catalog.Policy{Replicas: 1} })
		defer mustClose(t, w)
		first, _ := timedAppend(t, c, w)
		hung := c.nodes[first[0]]
		hung.pause()
		second, _ := timedAppend(t, c, w)
		other := c.nodes[second[0]]
		for _, want := range []int{fewBatches, 7} {
			entries, got := submitPaused(t, w, other, 7)
			if got != want {
				t.Errorf("%d batches are in flight, want %d", got, want)
			}
			other.resume()
			for i := range entries {
				if err := entries[i].Wait(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			hung.resume()
			synctest.Wait()
		}
	})
}

// One replica has none of the batches in flight when its writer ends. Recovery completes it.
func TestRecoverManyBatchesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		w := c.writer(func(o *WriterOptions) { o.Policy = catalog.Policy{Replicas: 3} })
		seg, behind := mustAppend(t, w, 1, 1).Seg(), c.nodes[3]
		entries, batches := submitPaused(t, w, behind, 7)
		if batches <= fewBatches {
			t.Fatalf("%d batches are in flight", batches)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.Close(ended) // It fails, and leaves the segment unsealed.
		behind.mu.Lock()
		behind.segs[seg].fence = 2
		behind.mu.Unlock()
		behind.resume()
		synctest.Wait()
		sealed, err := Recover(t.Context(), c.view, c.open(), 2)
		if err != nil {
			t.Fatal(err)
		}
		want := atoll.BlockNo(2 + len(entries)*(1+bulkBlocks))
		if s := sealed[0]; s.Length != want || len(s.Unverified) > 0 || !bytes.Equal(behind.data(seg), c.nodes[1].data(seg)) {
			t.Errorf("recovered %+v, want %d blocks on each replica", s, want)
		}
	})
}

// The core keeps to its bounds whatever waits, and forgets a large depth after a pause.
func TestDepthBounds(t *testing.T) {
	s := newWriterScript()
	for _, line := range []string{"entry 1 1", "registered 1 1,2,3 65536", "created 1 0 1 2", "after 100ms", "ok 0 0 1 2"} {
		s.exec(line)
	}
	fill := func(blocks, want int) {
		t.Helper()
		for range 40 {
			s.exec(fmt.Sprint("entry 1 ", blocks))
		}
		if s.core.inflight != want {
			t.Errorf("%d batches of %d blocks are in flight, want %d", s.core.inflight, blocks, want)
		}
		s.exec("after 10ms")
		for s.core.inflight > 0 {
			s.exec(fmt.Sprint("ok ", s.core.firstNo, " 0 1 2"))
		}
	}
	fill(512, fewBatches)
	fill(512, maxDepth/512)
	s.exec("after 1s")
	fill(256, minDepth/256)
}
