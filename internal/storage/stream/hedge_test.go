package stream

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// queuedNode serves reads one after another, also those that were given up.
type queuedNode struct {
	wire.Node
	perRead time.Duration
	fetched *atomic.Int64

	mu     sync.Mutex
	freeAt time.Time
}

func (n *queuedNode) occupy(d time.Duration) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.freeAt = time.Now().Add(max(time.Until(n.freeAt), 0) + d)
	return time.Until(n.freeAt)
}

func (n *queuedNode) Read(ctx context.Context, _ atoll.SegmentID, _ atoll.BlockNo, dst []byte) error {
	n.fetched.Add(int64(len(dst)))
	return retry.Sleep(ctx, n.occupy(n.perRead))
}

// queuedCluster has three remote nodes with one segment.
type queuedCluster struct {
	cluster *fakeCluster
	view    *Nodes
	nodes   map[atoll.NodeID]*queuedNode
	seg     atoll.SegmentID
	fetched atomic.Int64
}

func newQueuedCluster(t *testing.T, perRead time.Duration) *queuedCluster {
	c := newFakeCluster(t, 3)
	set, _ := c.EnsureCopyset(t.Context(), []atoll.NodeID{1, 2, 3})
	q := &queuedCluster{cluster: c, view: c.view, nodes: map[atoll.NodeID]*queuedNode{}, seg: atoll.SegmentID{Medium: 1, Ordinal: 3, Copyset: set.ID}}
	for id := range c.nodes {
		c.view.RemoveLocal(id)
		q.nodes[id] = &queuedNode{perRead: perRead, fetched: &q.fetched}
	}
	c.view.dial = func(rec catalog.Node) wire.Node { return q.nodes[rec.ID] }
	return q
}

// read reads the start of the segment, or of its first shard.
func (q *queuedCluster) read(ctx context.Context, coded bool, dst []byte) error {
	if !coded {
		return q.view.Read(ctx, q.seg, 0, dst)
	}
	r := codedReader{q.view, q.seg, segment.Shape{Data: 2, Parity: 1}, []atoll.NodeID{1, 2, 3}}
	return r.read(ctx, 0, 0, dst, nil)
}

// At the greatest depth a read waits in its queue for longer than atoll.RequestTimeout.
func TestHedgesKeepToTheirBudget(t *testing.T) {
	tiertest.Standard(t)
	const size, reads = 64 << 10, 1024
	for _, coded := range []bool{false, true} {
		for _, depth := range []int{1, 16, 512} {
			synctest.Test(t, func(t *testing.T) {
				q := newQueuedCluster(t, 80*time.Millisecond)
				var all sync.WaitGroup
				for range depth {
					all.Go(func() {
						dst := make([]byte, size)
						for range reads / depth {
							if err := q.read(t.Context(), coded, dst); err != nil {
								t.Errorf("coded %v, depth %d: %v", coded, depth, err)
							}
						}
					})
				}
				all.Wait()
				if ratio := float64(q.fetched.Load()) / (size * reads); ratio > 1.1 {
					t.Errorf("coded %v, depth %d: %.2f bytes fetched for each byte", coded, depth, ratio)
				}
			})
		}
	}
}

func TestReadsAvoidDownNodesButNotSlowShards(t *testing.T) {
	for _, coded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			q, dst := newQueuedCluster(t, time.Millisecond), make([]byte, atoll.BlockSize)
			q.view.Suspect(1, atoll.ErrTimeout)
			if err := q.read(t.Context(), coded, dst); err != nil || q.fetched.Load() != atoll.BlockSize {
				t.Errorf("coded %v, beside a slow node: %d bytes fetched, %v", coded, q.fetched.Load(), err)
			}
			time.Sleep(maxSuspicion)
			q.nodes[1].occupy(time.Minute)
			q.cluster.editNode(1, func(n *catalog.Node) { n.Up = false })
			began := time.Now()
			if err := q.read(t.Context(), coded, dst); err != nil || time.Since(began) > time.Millisecond {
				t.Errorf("coded %v, beside a down node: %v after %v", coded, err, time.Since(began))
			}
		})
	}
}

// A server that is cut off keeps its lease, and its successor has not asked its nodes yet.
func TestReadsAvoidNodesBehindBrokenLinks(t *testing.T) {
	for _, coded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			q, self := newQueuedCluster(t, time.Millisecond), atoll.UUID{9}
			q.view.self = func() atoll.UUID { return self }
			q.nodes[1].occupy(time.Minute)
			q.cluster.editNode(1, func(n *catalog.Node) { n.Addr = "cut off" })
			q.cluster.change(func(st *catalog.State) {
				st.Processes = map[atoll.UUID]catalog.Process{self: {Unreachable: []string{"cut off"}}}
			})
			began := time.Now()
			if err := q.read(t.Context(), coded, make([]byte, atoll.BlockSize)); err != nil || time.Since(began) > time.Millisecond {
				t.Errorf("coded %v: %v after %v", coded, err, time.Since(began))
			}
		})
	}
}

func TestReadLeavesStuckNodeWithoutBudget(t *testing.T) {
	for _, coded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			q := newQueuedCluster(t, time.Millisecond)
			q.view.hedges.spend(maxHedgeDebt, true)
			q.nodes[1].occupy(time.Minute)
			began := time.Now()
			for range 20 {
				if err := q.read(t.Context(), coded, make([]byte, atoll.BlockSize)); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(began); took < minStuck || took > 2*minStuck {
				t.Errorf("coded %v: the reads took %v", coded, took)
			}
		})
	}
}

// hungNode is a local node whose disk hangs, so that its calls ignore their context.
type hungNode struct{ wire.Node }

func (hungNode) Read(context.Context, atoll.SegmentID, atoll.BlockNo, []byte) error {
	time.Sleep(time.Hour)
	return atoll.ErrIO
}

func (n hungNode) Index(context.Context, atoll.SegmentID, atoll.BlockNo, int) (*host.Buffer, error) {
	time.Sleep(time.Hour)
	return nil, atoll.ErrIO
}

func TestFirstReadLeavesHungLocalDisk(t *testing.T) {
	for _, coded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			q, began := newQueuedCluster(t, time.Millisecond), time.Now()
			defer time.Sleep(time.Hour)
			q.view.AddLocal(1, hungNode{})
			if err := q.read(t.Context(), coded, make([]byte, atoll.BlockSize)); err != nil || time.Since(began) > time.Second {
				t.Errorf("coded %v: %v after %v", coded, err, time.Since(began))
			}
		})
	}
}

func TestHeadersLeaveHungLocalDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := newQueuedCluster(t, time.Millisecond), time.Now()
		defer time.Sleep(time.Hour)
		for id := range q.nodes {
			q.view.AddLocal(id, hungNode{})
		}
		if err := q.view.Headers(t.Context(), q.seg, 0, 1, nil); !errors.Is(err, atoll.ErrUnavailable) || time.Since(began) > time.Minute {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
