package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// This file has the rule that tells a busy node from a broken one (W6), and applies it to single requests.

const (
	// slowFactor is how much longer than its peers a node may be silent.
	slowFactor = 4
	// briefSilence is the shortest silence for which a node is ever left.
	briefSilence = 250 * time.Millisecond
	// maxPause bounds the pause that counts, because two nodes that hang for a while must not excuse each other for long.
	maxPause = DefaultReplicaTimeout
)

// pacing is what a process knows of the speed of nodes, from the requests of all its writers, repairs and opens.
type pacing interface {
	// silence returns the time since the node last made something durable.
	silence(atoll.NodeID) time.Duration
	// pause returns the longest that the node has lately kept a request waiting without completing any.
	pause(atoll.NodeID) time.Duration
}

// excused returns for how long the replica with an index may be silent because of its load, and whether there is a
// peer to compare it with. It has been silent for the given time, and the replicas in a mask have answered.
//
// The age of a request says nothing, because it includes the queue of a busy disk. Nor does silence alone, because
// a busy disk completes its requests in large groups. But the replicas of a segment get the same work. So a node is busy,
// and not broken, until it has been silent for slowFactor times as long as the slowest peer that answered meanwhile. If
// none did, the past of all replicas has to do.
func excused(nodes pacing, replicas []atoll.NodeID, index int, answered uint8, silence time.Duration) (limit time.Duration, compared bool) {
	if len(replicas) == 1 {
		return slowFactor * max(nodes.pause(replicas[0]), briefSilence), true
	}
	var all, peers time.Duration
	for i, id := range replicas {
		pause := nodes.pause(id)
		all = max(all, pause)
		if i != index && (answered&(1<<i) != 0 || nodes.silence(id) < silence) {
			peers, compared = max(peers, pause), true
		}
	}
	if !compared {
		peers = all
	}
	return slowFactor * peers, compared
}

// whileWorking returns a context for requests to the replica with an index. It ends once that node has been silent for
// limit and is not excused, and after wire.MaxQueueTime at the latest. Until then the wait is progress for WhileReading.
func (n *Nodes) whileWorking(ctx context.Context, replicas []atoll.NodeID, index int, limit time.Duration) (context.Context, context.CancelFunc) {
	began := n.now()
	return untilIdle(ctx, limit, func() time.Duration {
		age := n.now() - began
		silence := min(age, n.silence(replicas[index]))
		allowed, _ := excused(n, replicas, index, 0, silence)
		idle := max(silence-max(allowed-limit, 0), limit+age-wire.MaxQueueTime, 0)
		if idle < limit {
			n.noteRead(ctx)
		}
		return idle
	})
}

// watched is a node whose durable requests count as its progress.
type watched struct {
	wire.Node
	nodes    *Nodes
	progress *progress
}

func (n *Nodes) watch(id atoll.NodeID, node wire.Node) watched {
	return watched{node, n, n.progressOf(id)}
}

// durable runs a request that may be repeated. A process has a bounded number of them at a node, so that its
// connection keeps room for appends. A node of 0.5.0 drops a request after atoll.RequestTimeout even if it is only
// busy, and is then asked again.
func (w watched) durable(ctx context.Context, request func() error) error {
	first := w.nodes.now()
	select {
	case w.progress.requests <- struct{}{}:
		defer func() { <-w.progress.requests }()
	case <-ctx.Done():
		return fmt.Errorf("wait for other requests to the node: %w: %w", atoll.ErrTimeout, ctx.Err())
	}
	for {
		asked := w.nodes.now()
		err := request()
		now := w.nodes.now()
		if err == nil {
			w.progress.worked(now, now-asked)
			return nil
		}
		busy := errors.Is(err, atoll.ErrTimeout) && time.Duration(w.progress.last.Load()) > asked
		if !busy || ctx.Err() != nil || now-first >= wire.MaxQueueTime {
			return err
		}
	}
}

func (w watched) Create(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, blocks atoll.BlockNo) error {
	return w.durable(ctx, func() error { return w.Node.Create(ctx, seg, epoch, blocks) })
}

func (w watched) Fence(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch) (tail wire.Tail, err error) {
	err = w.durable(ctx, func() (err error) {
		tail, err = w.Node.Fence(ctx, seg, epoch)
		return err
	})
	return tail, err
}

func (w watched) Extend(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, at atoll.BlockNo, raw []byte) error {
	return w.durable(ctx, func() error { return w.Node.Extend(ctx, seg, epoch, at, raw) })
}

func (w watched) Seal(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, length atoll.BlockNo) error {
	return w.durable(ctx, func() error { return w.Node.Seal(ctx, seg, epoch, length) })
}
