package stream

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// spareNodes is a cluster in which no other writer works, and every node can be replaced.
type spareNodes struct{}

func (spareNodes) silence(atoll.NodeID) time.Duration { return -never }
func (spareNodes) replaceable([]atoll.NodeID) bool    { return true }
func (spareNodes) expendable(atoll.NodeID, bool) bool { return false }
func (spareNodes) needed([]atoll.NodeID) bool         { return false }
func (spareNodes) pause(atoll.NodeID) time.Duration   { return 0 }
func (spareNodes) siblings(_, _ atoll.NodeID) bool    { return false }

func (spareNodes) sinceAppend(atoll.NodeID) time.Duration       { return -never }
func (spareNodes) silentSiblings(atoll.NodeID) []atoll.NodeID   { return nil }
func (spareNodes) forwarding(uint64, int) (time.Duration, bool) { return 0, false }

// timedAppend returns the nodes that got an entry, and how long it took.
func timedAppend(t *testing.T, c *fakeCluster, w *Writer) ([]atoll.NodeID, time.Duration) {
	t.Helper()
	began := time.Now()
	nodes, err := c.view.Members(mustAppend(t, w, 1, 1).Seg())
	if err != nil {
		t.Fatal(err)
	}
	return nodes, time.Since(began)
}

func (c *fakeCluster) editNode(id atoll.NodeID, edit func(*catalog.Node)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change(func(st *catalog.State) {
		rec := st.Nodes[id]
		edit(&rec)
		st.Nodes[id] = rec
	})
}

// Many writers queue for a slow node, for far longer than any timeout. It keeps its replicas, and its queue is bounded.
func TestSaturatedNodeKeepsItsReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writers, depth, blocks = 12, 4, 128
		c := newFakeCluster(t, 2)
		slow := c.nodes[2]
		slow.perBlock = 5 * time.Millisecond
		var all sync.WaitGroup
		for range writers {
			w := c.writer(func(o *WriterOptions) { o.Policy = catalog.Policy{Replicas: 2, Segment: 4096} })
			defer mustClose(t, w)
			mustAppend(t, w, 1, 1)
			all.Go(func() {
				time.Sleep(time.Second)
				entries := make([]Entry, depth)
				for i := range entries {
					payload(&entries[i], 2, blocks)
					if err := w.Submit(t.Context(), &entries[i]); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Millisecond) // Each entry becomes a batch, if the window lets it.
				}
				for i := range entries {
					if err := entries[i].Wait(t.Context()); err != nil {
						t.Error(err)
					}
				}
			})
		}
		time.Sleep(1200 * time.Millisecond)
		if queued := int(slow.queued.Load()) * blocks * atoll.BlockSize; queued > 10<<20 {
			t.Errorf("%d MiB are in flight to one node", queued>>20)
		}
		all.Wait()
		if sets := c.State().Copysets; len(sets) != 1 {
			t.Errorf("copysets: %v", sets)
		}
		for _, s := range c.log() {
			if len(s.Unverified) > 0 {
				t.Errorf("segment %v was broken off", s.Seg)
			}
		}
	})
}

func TestReplicaTimeout(t *testing.T) {
	faults := map[string]func(*fakeNode){
		"silent":      (*fakeNode).pause,
		"interrupted": func(n *fakeNode) { n.fail(wire.ErrInterrupted) },
		"appends alone": func(n *fakeNode) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.held, n.creates = make(chan struct{}), true
		},
		"busy": func(n *fakeNode) { n.fail(atoll.ErrBusy) },
	}
	for name, begin := range faults {
		for _, limit := range []time.Duration{DefaultReplicaTimeout, time.Minute} {
			t.Run(fmt.Sprint(name, limit), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testReplicaTimeout(t, begin, limit) })
			})
		}
	}
}

func testReplicaTimeout(t *testing.T, begin func(*fakeNode), limit time.Duration) {
	c := newFakeCluster(t, 3)
	c.view.timeout = func() time.Duration { return limit }
	w, node := c.writer(nil), c.nodes[3]
	defer mustClose(t, w)
	end := func() { node.fail(nil); node.resume() }
	mustAppend(t, w, 1, 1)

	begin(node)
	time.AfterFunc(limit-time.Second, end)
	if nodes, _ := timedAppend(t, c, w); len(nodes) != 3 {
		t.Errorf("a fault below the timeout left the replicas %v", nodes)
	}

	begin(node)
	if nodes, took := timedAppend(t, c, w); len(nodes) != 2 || took < limit || took > limit+2*time.Second {
		t.Errorf("a lasting fault left the replicas %v after %v", nodes, took)
	}
	for range 300 {
		time.Sleep(time.Second)
		if _, took := timedAppend(t, c, w); took > time.Second {
			t.Fatalf("a write waited %v for a node that had already stalled", took)
		}
	}

	end()
	time.Sleep(maxSuspicion + shortRoll)
	if nodes, _ := timedAppend(t, c, w); len(nodes) != 3 {
		t.Errorf("the replicas are %v after the fault", nodes)
	}
}

// A server that keeps its lease but does not answer costs one timeout, not one for each of its disks.
func TestStalledServerWithManyDisks(t *testing.T) {
	for _, fault := range []func(*fakeNode){(*fakeNode).pause, func(n *fakeNode) { n.fail(wire.ErrInterrupted) }} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 13)
			for id := atoll.NodeID(2); id <= 13; id++ {
				c.editNode(id, func(n *catalog.Node) { n.Host, n.Addr = "b", "b:1" })
				fault(c.nodes[id])
			}
			w := c.writer(twoReplicas)
			defer mustClose(t, w)
			if _, took := timedAppend(t, c, w); took < DefaultReplicaTimeout || took > DefaultReplicaTimeout+2*time.Second {
				t.Errorf("the first write took %v", took)
			}
			for range 200 {
				time.Sleep(time.Second)
				if _, took := timedAppend(t, c, w); took > 2*time.Second {
					t.Fatalf("a later write took %v", took)
				}
			}
		})
	}
}

// The time that the catalog takes after a broken connection is not the node's fault.
func TestSlowCatalogCostsNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		c.nodes[3].delay = func(string) time.Duration { return 400 * time.Millisecond }
		w := c.writer(nil)
		defer mustClose(t, w)
		mustAppend(t, w, 1, 1)
		c.lag = func() time.Duration { return 2500 * time.Millisecond }
		c.nodes[3].fail(wire.ErrInterrupted)
		time.AfterFunc(time.Second, func() { c.nodes[3].fail(nil) })
		if nodes, _ := timedAppend(t, c, w); len(nodes) != 3 {
			t.Errorf("replicas %v", nodes)
		}
	})
}

// A node takes a slow one's place only if the segment keeps its hosts, racks and disk class.
func TestSpareMustBeAsGood(t *testing.T) {
	for name, tc := range map[string]struct {
		spare  catalog.Node
		usable bool
	}{
		"equal":         {catalog.Node{Host: "c", Rack: "2", Label: "ssd"}, true},
		"the same host": {catalog.Node{Host: "host1", Rack: "2", Label: "ssd"}, false},
		"the same rack": {catalog.Node{Host: "c", Rack: "1", Label: "ssd"}, false},
		"another class": {catalog.Node{Host: "c", Rack: "2", Label: "hdd"}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 3)
			for id := range c.nodes {
				c.editNode(id, func(n *catalog.Node) { n.Rack, n.Label, n.Up = fmt.Sprint(int(id)), "ssd", id != 3 })
			}
			w := c.writer(func(o *WriterOptions) { o.Policy.Replicas, o.Policy.Class = 2, "ssd" })
			defer mustClose(t, w)
			mustAppend(t, w, 1, 1)
			c.editNode(3, func(n *catalog.Node) {
				n.Host, n.Rack, n.Label, n.Up = tc.spare.Host, tc.spare.Rack, tc.spare.Label, true
			})
			c.nodes[2].pause()
			time.AfterFunc(2*time.Second, c.nodes[2].resume)
			nodes, took := timedAppend(t, c, w)
			if slices.Contains(nodes, 3) != tc.usable || (took < time.Second) != tc.usable {
				t.Errorf("%s: replicas %v after %v", name, nodes, took)
			}
		})
	}
}

// A server that has lost its lease keeps its replicas for as long as its nodes answer.
func TestNodeWithoutLeaseKeepsItsReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		first, second, third := c.writer(nil), c.writer(nil), c.writer(nil)
		mustAppend(t, first, 1, 1)
		mustClose(t, first)
		c.editNode(3, func(n *catalog.Node) { n.Up = false })
		if nodes, _ := timedAppend(t, c, second); len(nodes) != 3 {
			t.Errorf("replicas %v", nodes)
		}
		mustClose(t, second)
		c.nodes[3].pause()
		time.Sleep(atoll.LeaseTTL)
		if nodes, took := timedAppend(t, c, third); len(nodes) != 2 || took > DefaultReplicaTimeout-atoll.LeaseTTL+lookAgain {
			t.Errorf("replicas %v after %v", nodes, took)
		}
		mustClose(t, third)
	})
}

// A writer rolls from a node that answers, but far more slowly than a spare would.
func TestWriterRollsFromSlowNode(t *testing.T) {
	for count, stays := range map[int]bool{3: true, 4: false} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, count)
			w := c.writer(nil)
			defer mustClose(t, w)
			nodes, _ := timedAppend(t, c, w)
			slow := nodes[0]
			for id := range c.nodes {
				c.editNode(id, func(n *catalog.Node) { n.Report.Latency = time.Millisecond })
			}
			c.editNode(slow, func(n *catalog.Node) { n.Report.Latency = 200 * time.Millisecond })
			for range 10 {
				time.Sleep(200 * time.Millisecond)
				nodes, _ = timedAppend(t, c, w)
			}
			if len(nodes) != 3 || slices.Contains(nodes, slow) != stays {
				t.Errorf("of %d nodes, %v have replicas while %v is slow", count, nodes, slow)
			}
		})
	}
}

func TestMinimumOfReplicas(t *testing.T) {
	for _, release := range []string{"the node returns", "the minimum is lowered", "nothing"} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 3)
			var minimum atomic.Int32
			w := c.writer(func(o *WriterOptions) { o.MinReplicas = func() int { return int(minimum.Load()) } })
			defer mustClose(t, w)
			c.editNode(3, func(n *catalog.Node) { n.Up = false })
			mustAppend(t, w, 1, 1) // This leaves an open segment with two replicas.
			minimum.Store(3)
			e := mustEntry(2)
			if err := w.Submit(t.Context(), e); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Minute)
			if have, want := w.WaitsForReplicas(); have != 2 || want != 3 {
				t.Errorf("it waits with %d of %d replicas", have, want)
			}
			want := 3
			switch release {
			case "the node returns":
				c.editNode(3, func(n *catalog.Node) { n.Up = true })
			case "the minimum is lowered":
				minimum.Store(0)
				want = 2
			default:
				w.turn.Lock()
				w.start = w.start.Add(-MaxReplicaWait)
				w.turn.Unlock()
				if err := e.Wait(t.Context()); !errors.Is(err, atoll.ErrUnavailable) {
					t.Errorf("after the longest wait: %v", err)
				}
				return
			}
			err := e.Wait(t.Context())
			if nodes, _ := c.view.Members(e.Seg()); err != nil || len(nodes) != want {
				t.Errorf("after %s: replicas %v, %v", release, nodes, err)
			}
		})
	}
}

// Disks on which every request takes 3 s still let a crashed medium recover and replay.
func TestRecoveryOnSlowDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		w := c.writer(nil)
		mustAppend(t, w, 1, 1)
		w.Abort()
		for _, n := range c.nodes {
			n.delay = func(string) time.Duration { return 3 * time.Second }
		}
		sealed, err := Recover(t.Context(), c.view, c.open(), 2)
		if err != nil {
			t.Fatal(err)
		}
		batches := 0
		err = c.view.Headers(t.Context(), sealed[0].Seg, 0, sealed[0].Length, func(segment.Header) error { batches++; return nil })
		if err != nil || batches != 1 {
			t.Errorf("%d batches, %v", batches, err)
		}
	})
}

func TestWhileWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		w := c.writer(nil)
		defer mustClose(t, w)
		ctx, cancel := c.view.WhileWriting(t.Context(), 6*time.Second)
		defer cancel()
		for range 4 {
			time.Sleep(5 * time.Second)
			mustAppend(t, w, 1, 1)
		}
		last := time.Now()
		<-ctx.Done()
		if idle := time.Since(last); idle != 6*time.Second {
			t.Errorf("it ended %v after the last write", idle)
		}
	})
}
