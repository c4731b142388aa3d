package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// This file tells slow nodes from failed ones (W6). A node has failed if it has refused a request, or has stalled: it
// has completed no request of this process for the replica timeout while one waited, and its load is no excuse (busy.go).

// DefaultReplicaTimeout is how long a node may make no progress before writes go on with a replica fewer.
const DefaultReplicaTimeout = 5 * time.Second

// never is a time long before any clock of this package began.
const never = -1000 * time.Hour

var (
	errStalled       = fmt.Errorf("no progress: %w", atoll.ErrTimeout)
	errServerStalled = fmt.Errorf("its server makes %w", errStalled)
)

// isDelay reports whether an error leaves open that the node works, and is only slow or busy.
func isDelay(err error) bool {
	if errors.Is(err, errStalled) {
		return false
	}
	return errors.Is(err, atoll.ErrTimeout) || errors.Is(err, atoll.ErrBusy) || errors.Is(err, wire.ErrInterrupted)
}

// progress records what one node has done for this process. Times are those of Nodes.now.
type progress struct {
	last     atomic.Int64  // The node last made something durable at this time.
	appended atomic.Int64  // It last completed an append at this time.
	unproven atomic.Bool   // The node has refused or stalled since then.
	failed   atomic.Bool   // The node has not even created a segment since that.
	requests chan struct{} // It has a token for each request of watched.await.

	repairLate atomic.Bool // The last request of a repair has timed out.

	mu struct {
		sync.Mutex
		pause, pauseEnd time.Duration
	}
}

// worked notes a request that the node has made durable, and how long that took. A pause is remembered for as long as it
// lasted, because the rest of its group is completed without one.
func (p *progress) worked(now, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := time.Duration(p.last.Load())
	pause := min(max(now-last, 0), took, maxPause)
	if pause >= p.mu.pause || now-p.mu.pauseEnd > p.mu.pause {
		p.mu.pause, p.mu.pauseEnd = pause, now
	}
	p.last.Store(int64(now))
}

// completed is worked for an append.
func (p *progress) completed(now, took time.Duration) {
	p.worked(now, took)
	p.appended.Store(int64(now))
	p.setFailed(false)
}

func (p *progress) setFailed(failed bool) {
	p.unproven.Store(failed)
	p.failed.Store(failed)
}

func (n *Nodes) now() time.Duration { return time.Since(n.epoch) }

func (n *Nodes) progressOf(id atoll.NodeID) *progress {
	p, ok := n.progress.Load(id)
	if !ok {
		fresh := &progress{requests: make(chan struct{}, wire.MaxBookkeeping)}
		fresh.completed(never, 0)
		p, _ = n.progress.LoadOrStore(id, fresh)
	}
	return p.(*progress)
}

func (n *Nodes) silence(id atoll.NodeID) time.Duration {
	return n.now() - time.Duration(n.progressOf(id).last.Load())
}

func (n *Nodes) sinceAppend(id atoll.NodeID) time.Duration {
	return n.now() - time.Duration(n.progressOf(id).appended.Load())
}

func (n *Nodes) pause(id atoll.NodeID) time.Duration {
	p := n.progressOf(id)
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.pause
}

// mayReturn reports whether a writer may give up a segment for one with all replicas. A node that has failed
// is tried by one writer at a time, until it has completed an append (W7). So is one that has restarted, because it is
// up in the catalog while it still reads its disk.
func (n *Nodes) mayReturn() bool {
	st, now := n.State(), time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	may, onTrial := false, false
	for id, s := range n.mu.suspects {
		rec := st.Nodes[id]
		active := rec.Up && rec.State == catalog.NodeActive && !rec.Report.ReadOnly
		due := s.process != rec.Process || !now.Before(s.until) && !s.unreachable
		if !active || !due || !n.progressOf(id).unproven.Load() {
			continue
		}
		if onTrial = true; now.Sub(s.tried) >= time.Second {
			s.tried, may = now, true
		}
	}
	return may || !onTrial
}

func (n *Nodes) replicaTimeout() time.Duration {
	if n.timeout == nil {
		return DefaultReplicaTimeout
	}
	return cmp.Or(n.timeout(), DefaultReplicaTimeout)
}

// down reports whether a node is down in the catalog and has shown no sign of life lately. A server whose processors
// or metadata disk are busy can lose its lease while its nodes work.
func (n *Nodes) down(rec catalog.Node) bool {
	return !rec.Up && (n.progressOf(rec.ID).failed.Load() || n.silence(rec.ID) >= n.replicaTimeout())
}

// stalled reports whether a node has stalled and has not been heard of since.
func (n *Nodes) stalled(rec catalog.Node) bool {
	return n.progressOf(rec.ID).failed.Load() && n.stallsAppends(rec)
}

// stallsAppends reports whether a node has stalled and has completed no append since. That knowledge expires, because
// a node that nobody asks cannot show that it has recovered.
func (n *Nodes) stallsAppends(rec catalog.Node) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	s := n.mu.suspects[rec.ID]
	if s == nil || !s.stalled || s.process != rec.Process {
		return false
	}
	current := rec.Report.Silent || time.Since(s.until) < maxSuspicion
	return current && n.progressOf(rec.ID).unproven.Load()
}

// failed reports whether a suspected node has refused or stalled.
func (n *Nodes) failed(rec catalog.Node) bool {
	n.mu.RLock()
	s := n.mu.suspects[rec.ID]
	refused := s != nil && s.refused
	n.mu.RUnlock()
	return refused || n.stalled(rec)
}

// suspectServer suspects a node, and all nodes of its server that have made no progress either.
func (n *Nodes) suspectServer(id atoll.NodeID, err error) {
	n.Suspect(id, err)
	for _, other := range n.silentSiblings(id, n.replicaTimeout()) {
		n.Suspect(other, err)
	}
}

// silentSiblings returns the other nodes of a node's server that have completed no append for a time.
func (n *Nodes) silentSiblings(id atoll.NodeID, limit time.Duration) []atoll.NodeID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(n.State().Nodes)), func(other atoll.NodeID) bool {
		return !n.siblings(id, other) || n.sinceAppend(other) < limit
	})
}

func (n *Nodes) siblings(a, b atoll.NodeID) bool {
	nodes := n.State().Nodes
	return a != b && nodes[a].Addr != "" && nodes[a].Addr == nodes[b].Addr
}

// givesWayFor reports whether this server's probes do not reach a node, and it is handing its media to a better
// connected server. A wait for that node would turn the handover into a crash.
func (n *Nodes) givesWayFor(rec catalog.Node) bool {
	return !n.reaches(rec) && n.State().Links().Outranked(n.self())
}

// cutOff reports whether a node's server has lost its links to this one and to most others, and the node has completed
// no append for the replica timeout. A successor to that server has waited as long already, for the takeover.
func (n *Nodes) cutOff(rec catalog.Node) bool {
	return !n.reaches(rec) && n.silence(rec.ID) >= n.replicaTimeout() && n.State().Links().CutOff(rec.Process)
}

// reaches reports whether this server's probes reach a node. Without probes they do.
func (n *Nodes) reaches(rec catalog.Node) bool {
	if n.self == nil {
		return true
	}
	self := n.State().Processes[n.self()]
	return self.Reaches(rec.Addr)
}

// WriteTimeout returns how long a write may go without progress. It allows for the wait for a stalled node.
func (n *Nodes) WriteTimeout() time.Duration { return n.allowForStall(atoll.RequestTimeout) }

// allowForStall lengthens a limit by what the replica timeout exceeds its default.
func (n *Nodes) allowForStall(limit time.Duration) time.Duration {
	return limit + max(n.replicaTimeout()-DefaultReplicaTimeout, 0)
}

// untilIdle returns a context that ends once it is older than limit, and idle returns limit or more.
func untilIdle(ctx context.Context, limit time.Duration, idle func() time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer cancel()
		for left := limit; left > 0 && retry.Sleep(ctx, left) == nil; {
			left = limit - idle()
		}
	}()
	return ctx, func() {
		cancel()
		<-ended
	}
}

// WhileWriting returns a context that ends once no writer has got a batch or a seal done for limit. It always allows
// for the wait for a stalled node.
func (n *Nodes) WhileWriting(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	limit = n.allowForStall(limit)
	return untilIdle(ctx, limit, func() time.Duration { return n.now() - time.Duration(n.acknowledged.Load()) })
}
