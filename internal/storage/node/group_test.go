package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// queuedDisk is a hard disk in virtual time that serves one request at a time. Syncs that wait together share a flush,
// as in Linux's block layer.
type queuedDisk struct {
	*hosttest.Disk
	head                           chan struct{}
	syncs, flushes, writes, queued atomic.Int64

	mu      sync.Mutex
	next    chan struct{} // It is closed after the flush that has not begun yet.
	deepest int64         // So many writes were queued at most.
}

func newQueuedDisk(t *testing.T) *queuedDisk {
	d := &queuedDisk{Disk: memDisk(t, 1), head: make(chan struct{}, 1)}
	d.SetSize(smallDisk)
	d.Before = func(op host.Op, _ string, _, _ int64) error {
		switch op {
		case host.OpWrite:
			d.write()
		case host.OpSync, host.OpSyncDir:
			d.flush()
		}
		return nil
	}
	return d
}

// smallDisk has small slots.
const smallDisk = 1 << 30

func (d *queuedDisk) write() {
	d.writes.Add(1)
	d.mu.Lock()
	d.deepest = max(d.deepest, d.queued.Add(1))
	d.mu.Unlock()
	d.head <- struct{}{}
	time.Sleep(seekTime)
	<-d.head
	d.queued.Add(-1)
}

func (d *queuedDisk) flush() {
	d.syncs.Add(1)
	d.mu.Lock()
	next, first := d.next, d.next == nil
	if first {
		next = make(chan struct{})
		d.next = next
	}
	d.mu.Unlock()
	if !first {
		<-next
		return
	}
	d.head <- struct{}{}
	d.mu.Lock()
	d.next = nil
	d.mu.Unlock()
	d.flushes.Add(1)
	time.Sleep(flushTime)
	<-d.head
	close(next)
}

// cost returns how many syncs and flushes fn takes.
func (d *queuedDisk) cost(fn func()) (syncs, flushes int64) {
	syncs, flushes = d.syncs.Load(), d.flushes.Load()
	fn()
	return d.syncs.Load() - syncs, d.flushes.Load() - flushes
}

// concurrently calls fn for so many segments at the same time.
func concurrently(t *testing.T, count int, fn func(id atoll.SegmentID) error) {
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() {
			if err := fn(testSeg(i + 1)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// What a failover asks of a node costs flushes for each round and not for each segment, and nothing when it is repeated.
func TestBookkeepingSharesFlushes(t *testing.T) {
	const media, limit = 300, 30
	for _, spare := range []int{0, 4} {
		synctest.Test(t, func(t *testing.T) {
			d := newQueuedDisk(t)
			d.ShareFlush()
			open := func() *Node {
				return openNode(t, d, func(o *Options) { o.NoPrewrite, o.Spare, o.SharedFlush = spare == 0, spare, true })
			}
			n := open()
			time.Sleep(time.Minute) // The slots are filled.
			step := func(name string, fn func(atoll.SegmentID) error) {
				syncs, flushes := d.cost(func() {
					concurrently(t, media, fn)
					time.Sleep(time.Minute) // Short segments are cut, and slots refilled.
				})
				t.Logf("%d spare files, %s: %d syncs, %d flushes", spare, name, syncs, flushes)
				if flushes > limit || name != "seal" && syncs > limit {
					t.Errorf("%s of %d segments took %d syncs and %d flushes", name, media, syncs, flushes)
				}
				if syncs, _ = d.cost(func() { concurrently(t, media, fn) }); syncs > 0 {
					t.Errorf("the repeated %s took %d syncs", name, syncs)
				}
			}
			step("create", func(id atoll.SegmentID) error {
				if id.Ordinal%50 == 0 {
					return n.Create(bg(), id, 1, n.slots.usual)
				}
				return n.Create(bg(), id, 1, 64)
			})
			concurrently(t, media, func(id atoll.SegmentID) error { return newWriter(id, 1).append(n, 1) })
			n.Abort()
			if _, flushes := d.cost(func() { n = open() }); flushes > limit {
				t.Errorf("the start with %d unsealed segments took %d flushes", media, flushes)
			}
			step("fence", func(id atoll.SegmentID) error {
				_, err := n.Fence(bg(), id, 2)
				return err
			})
			step("seal", func(id atoll.SegmentID) error { return n.Seal(bg(), id, 2, 2) })
			step("delete", func(id atoll.SegmentID) error { return n.Delete(bg(), id, 3) })
			n.Abort()
			if d.deepest > 8+3 { // That is the depth of a host.Queue, and single writes beside it.
				t.Errorf("another user of the disk would have waited for %d writes", d.deepest)
			}
		})
	}
}

// A call that is repeated while it is under way writes nothing of its own.
func TestRepeatJoinsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, id := newQueuedDisk(t), testSeg(1)
		n := openNode(t, d)
		defer n.Abort()
		for _, call := range []struct {
			name  string
			syncs int64
			fn    func() error
		}{
			{"create", 2, func() error { return n.Create(bg(), id, 1, 4) }},
			{"fence", 1, func() error { _, err := n.Fence(bg(), id, 2); return err }},
			{"seal", 1, func() error { return n.Seal(bg(), id, 2, 0) }},
			{"delete", 1, func() error { return n.Delete(bg(), id, 3) }},
		} {
			syncs, _ := d.cost(func() { concurrently(t, 10, func(atoll.SegmentID) error { return call.fn() }) })
			if syncs != call.syncs {
				t.Errorf("ten times the same %s took %d syncs, want %d", call.name, syncs, call.syncs)
			}
		}
	})
}

// Work whose caller has gone never reaches the disk, and neither does work beyond the queue's bound.
func TestAbandonedWorkIsDropped(t *testing.T) {
	const queueLen = 8
	synctest.Test(t, func(t *testing.T) {
		d := newQueuedDisk(t)
		n := openNode(t, d)
		n.creations.limit, n.footers.limit = queueLen, queueLen
		defer n.Abort()
		create := func(ctx context.Context, id atoll.SegmentID) error { return n.Create(ctx, id, 1, 4) }
		seal := func(ctx context.Context, id atoll.SegmentID) error { return n.Seal(ctx, id, 1, 0) }
		for round, call := range []func(context.Context, atoll.SegmentID) error{create, seal} {
			ctx, leave := context.WithCancel(bg())
			errs := make(chan error)
			d.head <- struct{}{} // The disk stands still.
			for i := range 2 + queueLen {
				go func() { errs <- call(ctx, testSeg(i+1)) }()
				synctest.Wait()
			}
			if err := <-errs; !errors.Is(err, atoll.ErrBusy) {
				t.Errorf("call beyond the queue's bound: %v", err)
			}
			leave()
			for range queueLen {
				if err := <-errs; !errors.Is(err, atoll.ErrTimeout) {
					t.Errorf("abandoned call: %v", err)
				}
			}
			<-d.head
			must(t, <-errs)
			if _, err := n.Fence(ctx, testSeg(2), 9); !errors.Is(err, atoll.ErrTimeout) || n.FencedAt(testSeg(2)) == 9 {
				t.Errorf("fence after its caller has gone: %v", err)
			}
			files, err := d.List(segmentsDir)
			must(t, err)
			for _, f := range files[1:] {
				if round == 0 || f.Size > 0 {
					t.Errorf("an abandoned call has written %+v", f)
				}
			}
			concurrently(t, queueLen, func(id atoll.SegmentID) error { return call(bg(), testSeg(int(id.Ordinal)+1)) })
			must(t, call(bg(), testSeg(2+queueLen)))
		}
	})
}

// A node with a long queue answers in every round, oldest first, and a fence waits for its own segment's appends only.
func TestBusyNodeKeepsAnswering(t *testing.T) {
	const media = 300
	synctest.Test(t, func(t *testing.T) {
		d := newQueuedDisk(t)
		n := openNode(t, d)
		defer n.Abort()
		concurrently(t, media+1, func(id atoll.SegmentID) error { return n.Create(bg(), id, 1, 64) })
		done := make(chan *wire.Append, 2*media)
		n.turn <- struct{}{}
		var writers []*writer
		for i := range 2 * media {
			if i < media {
				writers = append(writers, newWriter(testSeg(i+1), 1))
			}
			a := writers[i%media].batch(1)
			a.Done = done
			n.Append(a)
			a.Vec.Release()
		}
		writes := d.writes.Load()
		<-n.turn
		if _, err := n.Fence(bg(), testSeg(media+1), 2); err != nil || len(done) == 2*media {
			t.Errorf("a fence has waited for %d appends to other segments: %v", len(done), err)
		}
		for range 2 * media {
			must(t, (<-done).Err)
			now := d.writes.Load()
			if silent := time.Duration(now-writes) * seekTime; silent > 2*roundTime {
				t.Fatalf("the node wrote for %v without an answer", silent)
			}
			writes = now
		}
	})
}

// A failed flush fails every seal that it was to serve (S6).
func TestFailedFlushFailsItsGroup(t *testing.T) {
	const media = 6
	synctest.Test(t, func(t *testing.T) {
		d := newQueuedDisk(t)
		d.ShareFlush()
		n := openNode(t, d, func(o *Options) { o.SharedFlush = true })
		defer n.Abort()
		concurrently(t, media, func(id atoll.SegmentID) error {
			return errors.Join(n.Create(bg(), id, 1, 64), newWriter(id, 1).append(n, 1))
		})
		d.Inject(host.Rule{Ops: host.OpSync, Path: segmentsDir + "/*", Err: atoll.ErrIO})
		concurrently(t, media, func(id atoll.SegmentID) error {
			if err := n.Seal(bg(), id, 1, 2); !errors.Is(err, atoll.ErrIO) {
				return fmt.Errorf("seal of segment %v on a disk that cannot flush: %v", id, err)
			}
			return nil
		})
	})
}

// TestCrashInGroups cuts the power at every sync while several segments go through their lives together.
func TestCrashInGroups(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) { crashInGroups(t, seed, seed%2 == 1, seed >= 2) })
	}
}

func crashInGroups(t *testing.T, seed uint64, shared, spare bool) {
	const media = 8
	d := memDisk(t, seed)
	d.SetSize(smallDisk / 8)
	if shared {
		d.ShareFlush()
	}
	var dirSyncs atomic.Int64
	d.Before = func(op host.Op, name string, _, _ int64) error {
		if op == host.OpSync || op == host.OpSyncDir {
			time.Sleep(flushTime)
		}
		if op == host.OpSyncDir && name == segmentsDir {
			dirSyncs.Add(1)
		}
		return nil
	}
	n := openNode(t, d, func(o *Options) { o.NoPrewrite, o.SharedFlush = !spare, shared })
	time.Sleep(time.Minute) // The slots are filled.
	var mu sync.Mutex
	var points []crashPoint
	all, cut := map[atoll.SegmentID]known{}, rand.New(rand.NewPCG(seed, 2))
	d.OnSync(func(p hosttest.SyncPoint) {
		mu.Lock()
		defer mu.Unlock()
		mode := []hosttest.CrashMode{hosttest.LoseUnsynced, hosttest.Random}[cut.IntN(2)]
		points = append(points, crashPoint{d.Crash(cut, mode), maps.Clone(all), fmt.Sprintf("seed %d, %+v", seed, p)})
	})
	dirSyncs.Store(0)
	concurrently(t, media, func(id atoll.SegmentID) (err error) {
		var k known
		w, size := newWriter(id, 1), atoll.BlockNo(64)
		if id.Ordinal%4 == 0 {
			size = n.slots.usual
		}
		for _, step := range []func(){
			func() { err, k.created, k.fence, k.sent = n.Create(bg(), id, 1, size), true, 1, 4 },
			func() { err, k.acked = w.append(n, 1), 2 },
			func() { err, k.acked = w.append(n, 1), 4 },
			func() { _, err = n.Fence(bg(), id, 2); k.fence, k.sealing = 2, 4 },
			func() { err, k.sealed = n.Seal(bg(), id, 2, 4), 4 },
			func() { time.Sleep(2 * trimPause); k.dying = true },
			func() { err, k.deleted = n.Delete(bg(), id, 2), true },
		} {
			if step(); err != nil {
				return err
			}
			mu.Lock()
			all[id] = k
			mu.Unlock()
		}
		return nil
	})
	n.Abort()
	d.OnSync(nil)
	if dirSyncs.Load() > media/2 {
		t.Errorf("%d creations took %d commits", media, dirSyncs.Load())
	}
	for _, p := range append(points, crashPoint{d.Crash(cut, hosttest.LoseUnsynced), all, "the end"}) {
		if p.check(t); t.Failed() {
			t.Fatalf("at %s", p.title)
		}
	}
}
