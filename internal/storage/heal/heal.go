package heal

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Node is a storage node of this process; node.Node is one.
type Node interface {
	wire.Node
	// Evict removes a copy that the node need not hold any more.
	Evict(ctx context.Context, seg atoll.SegmentID) error
	// FencedAt returns the epoch below which the node refuses a segment.
	FencedAt(seg atoll.SegmentID) atoll.Epoch
	// Changes returns a number that grows whenever a segment is added, resized or removed.
	Changes() uint64
	// Damaged lists the replicas that the node knows to be missing or damaged, and LostFile tells the former.
	Damaged() []atoll.SegmentID
	LostFile(seg atoll.SegmentID) bool
	// ScrubMark and SetScrubMark keep on the disk how far its copies were verified.
	ScrubMark() node.ScrubMark
	SetScrubMark(m node.ScrubMark) error
	// These are for a disk that went back in time; node.Node explains them.
	Reverted() bool
	MayHaveLost(seg atoll.SegmentID) bool
	Trust(seg atoll.SegmentID)
	TrustAll()
}

// Media is what healing needs of the media.
type Media interface {
	// Settle seals and completes what the last owner of a medium left, if it has
	// no owner now; ErrBusy if it has.
	Settle(ctx context.Context, id atoll.MediumID) error
	// Lengths returns the sealed lengths that a medium has recorded for some of its segments, and 0 for
	// those that it has dropped. It leaves out the others.
	Lengths(ctx context.Context, id atoll.MediumID, segs []atoll.SegmentID) (map[atoll.SegmentID]atoll.BlockNo, error)
}

// Options of Open. Catalog, Nodes and Local are required.
type Options struct {
	Catalog *catalog.Catalog
	Nodes   *stream.Nodes
	Local   func() map[atoll.NodeID]Node // the nodes of this process, now
	Media   Media                        // nil: media without an owner wait for the next one
	Rate    int64                        // bytes a second that one node copies at most; 0: what it can
	Users   *qos.Background              // holds work down beside what users wait for; may be nil
	Delay   time.Duration                // H6; 0 means atoll.RepairDelay
	Grace   time.Duration                // H5; 0 means 10 minutes
	Sweep   time.Duration                // between looks for copies to evict; 0 means a minute
	// ScrubRate is how many bytes a second of each node are verified in the
	// background; 0: none. ScrubEvery is the time from the end of one round to the
	// begin of the next; 0 means a day.
	ScrubRate  int64
	ScrubEvery time.Duration
	// Sealed returns a medium's sealed segments, with the lengths of their replicas or shards. Without it no node is refilled or repaired.
	Sealed func(ctx context.Context, id atoll.MediumID) ([]catalog.Sealed, error)

	Log     *slog.Logger
	Metrics *Metrics
}

// Healer serves the nodes of one process. Its methods may be called concurrently.
type Healer struct {
	opts   Options
	log    *slog.Logger
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu struct {
		sync.Mutex // memory work only
		workers    map[atoll.NodeID]*worker
		usage      map[atoll.NodeID]usage
		scrubs     map[atoll.NodeID]*catalog.Scrub
		lacks      map[atoll.NodeID]*catalog.Lack
		repairers  map[atoll.NodeID]*repairer
		refillsDue map[atoll.NodeID]bool
	}
}

// Open starts a healer. Close ends it.
func Open(o Options) *Healer {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&o.Delay, atoll.RepairDelay)
	set(&o.Grace, 10*time.Minute)
	set(&o.Sweep, time.Minute)
	set(&o.ScrubEvery, 24*time.Hour)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	h := &Healer{opts: o, log: o.Log}
	h.mu.workers = map[atoll.NodeID]*worker{}
	h.mu.usage = map[atoll.NodeID]usage{}
	h.mu.scrubs = map[atoll.NodeID]*catalog.Scrub{}
	h.mu.lacks, h.mu.refillsDue = map[atoll.NodeID]*catalog.Lack{}, map[atoll.NodeID]bool{}
	h.mu.repairers = map[atoll.NodeID]*repairer{}
	ctx, cancel := context.WithCancel(context.Background())
	h.cancel = cancel
	h.wg.Go(func() { h.run(ctx) })
	h.wg.Go(func() { h.sweep(ctx) })
	if o.ScrubRate > 0 {
		h.wg.Go(func() { h.forEachNode(ctx, h.scrub) })
	}
	if o.Sealed != nil {
		h.wg.Go(func() { h.forEachNode(ctx, h.refill) })
		h.wg.Go(func() { h.forEachNode(ctx, h.repair) })
	}
	return h
}

// Close ends all work; what is half copied is gone on with after the next start.
func (h *Healer) Close() error {
	h.cancel()
	h.wg.Wait()
	return nil
}

// Report adds to a node's report what the healer knows of it.
func (h *Healer) Report(id atoll.NodeID, r *catalog.NodeReport) {
	s := h.usageOf(id, r)
	r.Damage = h.damageOf(id)
	h.mu.Lock()
	defer h.mu.Unlock()
	r.Sets, r.Stray, r.Scrub, r.Lack = s.sets, s.stray, h.mu.scrubs[id], h.mu.lacks[id]
	if w := h.mu.workers[id]; w != nil {
		r.Healing = w.progress()
	}
}

// run keeps a worker for each node of this process that is to join a copyset.
func (h *Healer) run(ctx context.Context) {
	for {
		changed := h.opts.Catalog.Changed()
		st := h.opts.Catalog.State()
		wanted := map[atoll.NodeID]bool{}
		for _, set := range st.Copysets {
			for _, m := range set.Moves {
				wanted[m.New] = true
			}
		}
		if len(wanted) > 0 {
			h.start(ctx, wanted)
		}
		t := time.NewTimer(time.Second) // nodes of this process come and go, too
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-changed:
			t.Stop()
			if retry.Sleep(ctx, 50*time.Millisecond) != nil {
				return
			}
		case <-t.C:
		}
	}
}

// start starts the workers that are missing.
func (h *Healer) start(ctx context.Context, wanted map[atoll.NodeID]bool) {
	for id, node := range h.opts.Local() {
		h.mu.Lock()
		missing := wanted[id] && h.mu.workers[id] == nil
		if missing {
			w := newWorker(h, id, node)
			h.mu.workers[id] = w
			h.wg.Go(func() {
				w.run(ctx)
				h.mu.Lock()
				delete(h.mu.workers, id)
				h.mu.Unlock()
			})
		}
		h.mu.Unlock()
	}
}

// incoming lists the copysets that a node is to join, the most endangered first.
func incoming(st *catalog.State, id atoll.NodeID) []catalog.Copyset {
	if st.Restored != nil { // The backup's moves may have ended long ago. Reconciliation drops them.
		return nil
	}
	var out []catalog.Copyset
	for _, set := range st.Copysets {
		if _, is := set.Incoming(id); is {
			out = append(out, set)
		}
	}
	left := func(set catalog.Copyset) (n int) {
		for _, m := range set.Nodes {
			if lives(st, m) && !set.Leaving(m) {
				n++
			}
		}
		return n
	}
	slices.SortFunc(out, func(a, b catalog.Copyset) int {
		return cmp.Or(cmp.Compare(left(a), left(b)), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// lives reports whether a node can be asked, as far as the catalog knows.
func lives(st *catalog.State, id atoll.NodeID) bool {
	n, is := st.Nodes[id]
	return is && n.Up && !n.Report.Silent && n.State != catalog.NodeRemoved
}

// list asks nodes what they hold of the wanted segments, side by side. Who does not
// answer is not in the result.
func (h *Healer) list(ctx context.Context, ids []atoll.NodeID, wanted func(wire.SegmentInfo) bool) map[atoll.NodeID]held {
	out := make(map[atoll.NodeID]held, len(ids))
	var mu sync.Mutex
	var all sync.WaitGroup
	places := make(chan struct{}, listsAtOnce)
	for _, id := range ids {
		places <- struct{}{}
		all.Go(func() {
			defer func() { <-places }()
			list, err := h.opts.Nodes.ListNodeFunc(ctx, id, wanted)
			if err != nil {
				if ctx.Err() == nil {
					h.log.DebugContext(ctx, "node does not say what it holds", "node", id, "err", err)
				}
				return
			}
			m := make(held, len(list))
			for _, s := range list {
				m[s.Seg] = s
			}
			mu.Lock()
			out[id] = m
			mu.Unlock()
		})
	}
	all.Wait()
	return out
}

const listsAtOnce = 16
