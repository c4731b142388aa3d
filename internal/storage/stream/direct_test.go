package stream

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Appends that come one by one are carried out by their senders; as soon as two
// come together they are not.
func TestDirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		rounds := c.direct()
		w := c.writer(nil)
		for _, n := range c.nodes {
			n.delay = func(string) time.Duration { return time.Millisecond }
		}
		for key := range uint64(100) {
			mustAppend(t, w, key, 1)
			synctest.Wait() // the writer's goroutine may have the turn still
		}
		if n := rounds.Load(); n != 100-aloneRuns {
			t.Errorf("%d of 100 lone appends were carried out by their senders", n)
		}
		rounds.Store(0)
		var wg sync.WaitGroup
		for k := range uint64(2) {
			wg.Go(func() {
				for i := range uint64(100) {
					mustAppend(t, w, k<<32|i, 1)
				}
			})
		}
		wg.Wait()
		if n := rounds.Load(); n > 50 {
			t.Errorf("%d appends that had company were carried out by their senders", n)
		}
		if err := w.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// While a sender is stuck in its append, the others' fail in time, the writer
// can be closed, and the sender ends with the disks.
func TestDirectStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		rounds := c.direct()
		w := c.writer(func(o *WriterOptions) { o.Timeout = 2 * time.Second })
		for key := range uint64(50) {
			mustAppend(t, w, key, 1)
			synctest.Wait() // the writer's goroutine may have the turn still
		}
		for _, n := range c.nodes {
			n.pause()
		}
		before := rounds.Load()
		stuck := make(chan error)
		go func() { stuck <- w.Append(context.Background(), mustEntry(100)) }()
		synctest.Wait()
		if rounds.Load() != before+1 {
			t.Fatal("the append was not carried out by its sender")
		}
		began := time.Now()
		if err := w.Append(context.Background(), mustEntry(101)); !errors.Is(err, atoll.ErrUnavailable) {
			t.Errorf("append behind a stuck one: %v", err)
		}
		if d := time.Since(began); d > 3*time.Second {
			t.Errorf("it took %v to fail", d)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := w.Close(ctx); errors.Is(err, atoll.ErrTimeout) {
			t.Error(err)
		}
		for _, n := range c.nodes {
			n.resume()
		}
		if err := <-stuck; !errors.Is(err, atoll.ErrUnavailable) {
			t.Errorf("the stuck append: %v", err)
		}
	})
}

// A lone append whose nodes answer in their own goroutines does not wait for one that hangs,
// if another can take its place.
func TestLoneAppendLeavesStuckNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4)
		w := c.writer(nil)
		for key := range uint64(2 * aloneRuns) {
			mustAppend(t, w, key, 1)
			synctest.Wait()
		}
		if !w.flights[0].appends[0].Alone {
			t.Fatal("the appends are not marked as lone ones")
		}
		stuck := c.nodes[w.flights[0].appends[0].Node]
		stuck.pause()
		began := time.Now()
		mustAppend(t, w, 100, 1)
		if took := time.Since(began); took > time.Second/2 {
			t.Errorf("it took %v of virtual time", took)
		}
		stuck.resume()
		if err := w.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// An answer that is taken in by its node's goroutine lets no entry overtake one that the writer's
// goroutine has received, and holds while it waits for the turn.
func TestAnswersLeaveTheQueueAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		w := c.writer(nil)
		mustAppend(t, w, 0, 1)
		for _, n := range c.nodes {
			n.delay = func(string) time.Duration { return time.Millisecond }
		}
		var wg sync.WaitGroup
		for key := range uint64(40 * aloneRuns) {
			wg.Go(func() { mustAppend(t, w, key, 1) })
			if synctest.Wait(); key%(aloneRuns+4) == 0 {
				time.Sleep(time.Millisecond) // so that these come together with the answers
				list := []*Entry{mustEntry(1), mustEntry(2), mustEntry(3)}
				for _, e := range list {
					if err := w.Submit(context.Background(), e); err != nil {
						t.Fatal(err)
					}
				}
				for i, e := range list {
					if err := e.Wait(context.Background()); err != nil || i > 0 && e.seq < list[i-1].seq {
						t.Fatalf("entry %d has number %d: %v", i, e.seq, err)
					}
				}
			}
			wg.Wait()
		}
		if err := w.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}
