package stream

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// serveInTurn makes a node take its requests one after another. Appends cost a tenth of what the others do.
func (n *fakeNode) serveInTurn(cost time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disk = make(chan struct{}, 1)
	n.delay = func(op string) time.Duration {
		if op == "append" {
			return cost / 10
		}
		return cost
	}
}

// serveInRounds makes a node complete all its requests together, once in each period.
func (n *fakeNode) serveInRounds(period time.Duration) {
	began := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = func(string) time.Duration { return period - time.Since(began)%period }
}

func (c *fakeCluster) segmentsMade() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int(c.next) - 1
}

// manyWriters returns writers that have each written once.
func manyWriters(t *testing.T, c *fakeCluster, count int) []*Writer {
	writers := make([]*Writer, count)
	for i := range writers {
		writers[i] = c.writer(func(o *WriterOptions) { o.Idle, o.Policy.Segment = -1, 4096 })
		t.Cleanup(func() { writers[i].Abort() })
		mustAppend(t, writers[i], 1, 1)
	}
	return writers
}

// writeAll appends to all writers at once, and returns how many of them failed.
func writeAll(t *testing.T, writers []*Writer) int {
	var all sync.WaitGroup
	var failed atomic.Int32
	for _, w := range writers {
		all.Go(func() {
			if w.Append(t.Context(), mustEntry(2)) != nil {
				failed.Add(1)
			}
		})
	}
	all.Wait()
	return int(failed.Load())
}

// All writers lose a node at once, and their new segments queue at the others for longer than any timeout.
func TestFailoverOnBusyDisks(t *testing.T) {
	for name, fault := range map[string]error{"killed": atoll.ErrUnreachable, "cut off": wire.ErrInterrupted} {
		synctest.Test(t, func(t *testing.T) {
			const media = 30
			c := newFakeCluster(t, 3)
			writers := manyWriters(t, c, media)
			c.nodes[1].serveInTurn(500 * time.Millisecond)
			c.nodes[2].serveInTurn(500 * time.Millisecond)
			c.nodes[3].fail(fault)
			if failed := writeAll(t, writers); failed > 0 {
				t.Errorf("%s: %d writes failed", name, failed)
			}
			if made := c.segmentsMade() - media; made > 2*media {
				t.Errorf("%s: %d media got %d segments", name, media, made)
			}
		})
	}
}

// Nodes that are silent for longer than the replica timeout are kept while their peers are about as slow.
func TestEquallySlowNodesAreKept(t *testing.T) {
	for _, count := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, count)
			writers := manyWriters(t, c, 1)
			members, _ := c.view.Members(c.open()[0].Seg)
			for i, period := range []time.Duration{4 * time.Second, 7 * time.Second, 13 * time.Second} {
				c.nodes[members[i]].serveInRounds(period)
				defer time.Sleep(period)
			}
			if failed := writeAll(t, writers); failed > 0 || c.segmentsMade() != 1 {
				t.Errorf("with %d nodes: %d writes failed, %d segments", count, failed, c.segmentsMade())
			}
		})
	}
}

// Writers that cannot do without a silent node wait for their requests, and ask for nothing more.
func TestNeededNodeGetsNoRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		writers := manyWriters(t, c, 5)
		c.nodes[2].pause()
		c.nodes[3].pause()
		for range 3 {
			if failed := writeAll(t, writers); failed != len(writers) {
				t.Errorf("%d writes failed", failed)
			}
		}
		if made := c.segmentsMade(); made != len(writers) {
			t.Errorf("%d segments", made)
		}
		c.nodes[2].resume()
		c.nodes[3].resume()
		if failed := writeAll(t, writers); failed > 0 {
			t.Errorf("%d writes failed after the fault", failed)
		}
	})
}

// One writer finds out that a node still stalls, and all return once it works.
func TestOneWriterTriesFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const media = 20
		c := newFakeCluster(t, 3)
		writers := manyWriters(t, c, media)
		write := func(seconds int) {
			for range seconds {
				if failed := writeAll(t, writers); failed > 0 {
					t.Fatalf("%d writes failed", failed)
				}
				time.Sleep(time.Second)
			}
		}
		c.nodes[3].pause()
		write(20)
		if made := c.segmentsMade() - media; made > media+10 {
			t.Errorf("%d media got %d segments", media, made)
		}
		c.nodes[3].resume()
		write(30)
		for _, w := range writers {
			if nodes, _ := timedAppend(t, c, w); len(nodes) != 3 {
				t.Fatalf("replicas %v", nodes)
			}
		}
	})
}

// Writers whose new segments are all refused share one rate of retries, and all go on soon after the fault.
func TestWritersShareRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const media = 50
		c := newFakeCluster(t, 3)
		writers := manyWriters(t, c, media)
		c.nodes[2].fail(atoll.ErrIO)
		c.nodes[3].fail(atoll.ErrIO)
		writeAll(t, writers)
		if made, limit := c.segmentsMade()-media, maxReplaced*media+retryBurst+int(atoll.RequestTimeout/retryEvery); made > limit {
			t.Errorf("%d segments, want at most %d", made, limit)
		}
		c.nodes[2].fail(nil)
		c.nodes[3].fail(nil)
		if failed := writeAll(t, writers); failed > 0 {
			t.Errorf("%d writes failed after the fault", failed)
		}
	})
}

// No segment is made on a server whose connection has ended, and which refuses the next. Once it has restarted, one is.
func TestDeadNodeCostsNoSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		c.view.dial = func(rec catalog.Node) wire.Node {
			return wire.NewClient(wire.ClientOptions{Net: hosttest.NewNet(1).Node("here"), Addr: "here:1", Node: rec.ID})
		}
		c.view.RemoveLocal(3)
		c.view.Suspect(3, wire.ErrInterrupted)
		if manyWriters(t, c, 3); c.segmentsMade() != 3 {
			t.Errorf("3 media got %d segments", c.segmentsMade())
		}
		c.editNode(3, func(n *catalog.Node) { n.Process = atoll.UUID{1} })
		if !c.view.Whole(catalog.Policy{Replicas: 3}) {
			t.Error("the node is still suspected after its restart")
		}
	})
}

// Repairs that a node leaves unanswered come no faster than the budget allows.
func TestRepairsShareRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const extra = 10
		c := newFakeCluster(t, 3)
		w := c.writer(nil)
		mustAppend(t, w, 1, 1)
		mustClose(t, w)
		sealed := c.log()[0]
		node, _ := c.view.Node(3)
		c.nodes[3].fail(atoll.ErrTimeout)
		began := time.Now()
		for range 1 + retryBurst + extra {
			if node.Seal(qos.WithDeferral(t.Context()), sealed.Seg, 1, sealed.Length) == nil {
				t.Fatal("the node has answered")
			}
		}
		if took := time.Since(began); took < extra*retryEvery {
			t.Errorf("all retries came within %v", took)
		}
	})
}

// Recoveries that queue at busy nodes neither fail nor leave replicas to be repaired.
func TestRecoveryOnBusyDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		for _, w := range manyWriters(t, c, 40) {
			w.Abort()
		}
		for id, n := range c.nodes {
			n.serveInTurn(time.Duration(id) * 300 * time.Millisecond)
		}
		ctx, cancel := c.view.WhileReading(t.Context(), 30*time.Second)
		defer cancel()
		sealed, err := Recover(ctx, c.view, c.open(), 2)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range sealed {
			if len(s.Unverified) > 0 {
				t.Errorf("segment %v is unverified on %v", s.Seg, s.Unverified)
			}
		}
	})
}
