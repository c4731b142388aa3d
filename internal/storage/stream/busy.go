package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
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
// limit and is not excused, and after wire.MaxQueueTime at the latest. While its peers are silent too, it gets at least
// atoll.RequestTimeout. Until then the wait is progress for WhileReading.
func (n *Nodes) whileWorking(ctx context.Context, replicas []atoll.NodeID, index int, limit time.Duration) (context.Context, context.CancelFunc) {
	began := n.now()
	return untilIdle(ctx, limit, func() time.Duration {
		age := n.now() - began
		silence := min(age, n.silence(replicas[index]))
		allowed, compared := excused(n, replicas, index, 0, silence)
		if !compared {
			allowed = max(allowed, atoll.RequestTimeout)
		}
		idle := max(silence-max(allowed-limit, 0), limit+age-wire.MaxQueueTime, 0)
		if idle < limit {
			n.noteRead(ctx)
		}
		return idle
	})
}

// A roll that can wait does so while maxBacklog requests are under way at a node, but for maxRollDelay at most.
const (
	maxBacklog   = 8
	maxRollDelay = time.Minute
)

// backlogged reports whether a roll from the current segment should wait. When a node returns, all writers want one
// at once, and each would hold up its writes until the last has its next segment.
func (w *Writer) backlogged() bool {
	cur := w.core.cur
	busy := func(p *progress) bool { return len(p.requests) >= maxBacklog }
	return w.core.now-cur.opened < maxRollDelay && slices.ContainsFunc(w.seg(cur.no).progress, busy)
}

// refuses reports whether a node that has lately failed or lost its connection is refusing requests, and if so suspects
// it. That question costs no disk access, whereas a segment on a dead node costs a file on each of the others.
func (n *Nodes) refuses(ctx context.Context, id atoll.NodeID) bool {
	n.mu.RLock()
	s := n.mu.suspects[id]
	inDoubt := s != nil && !s.stalled && !s.full && (time.Now().Before(s.until) || n.progressOf(id).failed.Load())
	n.mu.RUnlock()
	if !inDoubt {
		return false
	}
	client, remote := n.Remote(id)
	if !remote {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, briefSilence)
	defer cancel()
	_, err := client.Stat(ctx)
	if isDelay(err) || !errors.Is(err, atoll.ErrUnreachable) && !errors.Is(err, atoll.ErrIdentity) {
		return false
	}
	n.Suspect(id, err)
	return true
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

// durable runs a request that may be repeated. That of a repair is a retry if the node has left the last one unanswered.
func (w watched) durable(ctx context.Context, request func() error) error {
	if !qos.Deferrable(ctx) {
		return w.await(ctx, request)
	}
	return w.nodes.retries.Attempt(ctx, w.progress.repairLate.Load(), func() error {
		err := w.await(ctx, request)
		w.progress.repairLate.Store(errors.Is(err, atoll.ErrTimeout))
		return err
	})
}

// await runs a request in its turn. A process has a bounded number of them at a node, so that its connection keeps
// room for appends. A busy node can time a request out before it begins, and is then asked again.
func (w watched) await(ctx context.Context, request func() error) error {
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
