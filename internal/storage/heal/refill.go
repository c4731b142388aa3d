package heal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	refillIdle     = time.Second // The refiller looks for work so often.
	refillRetryMax = 30 * time.Second
	refillPage     = 1000 // It reads so many heads at a time.
)

// refiller gives one node the replicas that the media's records say it has (H9). It searches all media when the
// disk has gone back in time, after a reconciliation, and in each round of the scrub.
type refiller struct {
	h     *Healer
	id    atoll.NodeID
	node  Node
	pacer *limiter

	due bool // A search of all media is due.
	// The search began, or is to begin, at this generation of the catalog, and with this mark of the node there.
	generation int64
	marked     bool
	// pending lists the media that need another look. Their segments from the given ordinal on are newer than the search.
	pending    map[atoll.MediumID]atoll.Ordinal
	lastSealed map[atoll.MediumID]time.Time // These media were last fenced and sealed at these times.
}

// requestRefill has a node's refiller search all media soon.
func (h *Healer) requestRefill(id atoll.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.refillsDue[id] = true
}

// refill works until the node is no longer served here.
func (h *Healer) refill(ctx context.Context, id atoll.NodeID, node Node) {
	r := &refiller{
		h: h, id: id, node: node, pacer: &limiter{rate: h.repairRate, users: h.opts.Users},
		generation: h.opts.Catalog.State().Nodes[id].Counter.Complete,
	}
	defer r.report(nil)
	for backoff := retry.NewBackoff(refillIdle, refillRetryMax); h.opts.Local()[id] == node; {
		if r.step(ctx) {
			backoff.Reset()
		}
		if backoff.Wait(ctx) != nil {
			return
		}
	}
}

// step does the work that is due, and reports whether none is left.
func (r *refiller) step(ctx context.Context) bool {
	cat := r.h.opts.Catalog
	st := cat.State()
	if st.Restored != nil {
		return true
	}
	counter := st.Nodes[r.id].Counter
	marked := r.node.Reverted() || counter.Reverted
	r.h.mu.Lock()
	r.due = r.due || r.h.mu.refillsDue[r.id] || st.Generation != r.generation || marked && !r.marked
	delete(r.h.mu.refillsDue, r.id)
	r.h.mu.Unlock()
	r.generation, r.marked = st.Generation, marked
	unrecorded := marked || counter.Complete < st.Generation
	if !r.due && len(r.pending) == 0 && !unrecorded {
		return true
	}
	lack, err := r.search(ctx)
	if err == nil && len(r.pending) == 0 && unrecorded && cat.State().Generation == r.generation {
		if err = cat.MarkCurrent(ctx, r.id, r.generation); err == nil && marked {
			r.node.TrustAll()
			r.h.log.InfoContext(ctx, "disk refilled", "node", r.id)
		}
	}
	if err != nil {
		r.h.log.DebugContext(ctx, "search for absent replicas failed", "node", r.id, "err", err)
		return false
	}
	r.report(lack)
	return len(r.pending) == 0
}

// search looks at all media if that is due, and else at the pending ones. It returns what the node still lacks, or nil.
func (r *refiller) search(ctx context.Context) (lack *catalog.Lack, err error) {
	cat, pending := r.h.opts.Catalog, map[atoll.MediumID]atoll.Ordinal{}
	look := func(head catalog.Head, before atoll.Ordinal) {
		err := r.refillMedium(ctx, head, before)
		if err != nil && r.due { // The primary may have dropped a segment since the records were read.
			err = r.refillMedium(ctx, head, before)
		}
		if err != nil {
			pending[head.Medium] = before
			if lack == nil {
				lack = &catalog.Lack{Medium: r.nameOf(ctx, head.Medium), Err: err.Error()}
			}
		}
	}
	if r.due {
		err = eachHead(ctx, cat, func(head catalog.Head) { look(head, head.Next) })
	} else {
		var heads map[atoll.MediumID]catalog.Head
		heads, err = cat.HeadsOf(ctx, slices.Collect(maps.Keys(r.pending)))
		for _, id := range slices.Sorted(maps.Keys(heads)) {
			look(heads[id], r.pending[id])
		}
	}
	if err = errors.Join(err, ctx.Err()); err != nil {
		return nil, err
	}
	r.due, r.pending = false, pending
	maps.DeleteFunc(r.lastSealed, func(id atoll.MediumID, _ time.Time) bool { return pending[id] == 0 })
	return lack, nil
}

func eachHead(ctx context.Context, cat *catalog.Catalog, fn func(catalog.Head)) error {
	for after := atoll.MediumID(0); ; {
		heads, err := cat.Heads(ctx, after, refillPage)
		for _, head := range heads {
			fn(head)
			after = head.Medium
		}
		if err != nil || len(heads) < refillPage {
			return err
		}
	}
}

func (r *refiller) nameOf(ctx context.Context, id atoll.MediumID) string {
	if m, err := r.h.opts.Catalog.Medium(ctx, id); err == nil && m.Name != "" {
		return m.Name
	}
	return id.String()
}

// refillMedium copies the sealed segments of one medium that the node lacks. It fails if any is left, or if a
// reverted node may have lost an unsealed one below the given ordinal.
func (r *refiller) refillMedium(ctx context.Context, head catalog.Head, before atoll.Ordinal) error {
	defects := r.h.opts.Catalog.State().Defects
	_, lost := defects[catalog.DefectKey{Medium: head.Medium, Code: catalog.DefectLost}]
	_, damaged := defects[catalog.DefectKey{Medium: head.Medium, Code: catalog.DefectDamaged}]
	if lost && !r.node.Reverted() { // Status names that medium already.
		return nil
	}
	if !r.mayHold(head) || r.h.head(ctx, lookup{}, head.Medium) == nil {
		return nil
	}
	unsure := slices.ContainsFunc(head.Unsealed, func(u catalog.Unsealed) bool {
		return u.Seg.Ordinal < before && r.isMember(u.Seg) && r.node.MayHaveLost(u.Seg)
	})
	if unsure {
		r.fenceAndSeal(ctx, head.Medium)
	}
	recorded, err := r.h.opts.Sealed(ctx, head.Medium)
	brokenElsewhere := (lost || damaged) && head.Manifest != nil && !r.isMember(head.Manifest.Seg)
	if err != nil && !lost && !damaged && r.mayHoldMisplaced() && !errors.Is(err, atoll.ErrCorrupt) && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	if err != nil && (!r.node.Reverted() || brokenElsewhere) {
		return nil // Nothing shows that this node is the cause.
	}
	var copies errgroup.Group
	var refused atomic.Bool
	copies.SetLimit(copiesAtOnce)
	for _, s := range recorded {
		if !r.isMember(s.Seg) {
			continue
		}
		var lacks bool
		if lacks, err = r.lacks(ctx, s); err != nil {
			break
		}
		if lacks {
			copies.Go(func() error {
				err := r.copy(ctx, s, head.Epoch)
				if errors.Is(err, atoll.ErrFenced) {
					refused.Store(true)
				}
				return err
			})
		}
	}
	if copyErr := copies.Wait(); err == nil {
		err = copyErr
	}
	if refused.Load() { // The next attempt needs a later epoch.
		r.fenceAndSeal(ctx, head.Medium)
	}
	if err == nil && unsure {
		err = errors.New("its last segments are not sealed yet")
	}
	return err
}

// mayHold reports whether a medium may have segments on the node, as far as its head shows.
func (r *refiller) mayHold(head catalog.Head) bool {
	if head.Summary == nil || head.Summary.Copysets == nil || len(head.Unsealed) > 0 {
		return true
	}
	st := r.h.opts.Catalog.State()
	return slices.ContainsFunc(head.Summary.Copysets, func(use catalog.CopysetUse) bool {
		return slices.ContainsFunc(st.PartsOf(use.ID, use.Splits), func(set catalog.Copyset) bool { return slices.Contains(set.Nodes, r.id) })
	}) || head.Manifest != nil && r.isMember(head.Manifest.Seg)
}

// mayHoldMisplaced reports whether the node's shards have yet to be checked after a revert or a reconciliation (H7).
func (r *refiller) mayHoldMisplaced() bool {
	st := r.h.opts.Catalog.State()
	counter := st.Nodes[r.id].Counter
	return len(st.Codes) > 0 && (counter.Reverted || counter.Complete < st.Generation)
}

func (r *refiller) isMember(seg atoll.SegmentID) bool {
	return slices.Contains(r.h.opts.Catalog.State().CopysetOf(seg).Nodes, r.id)
}

// fenceAndSeal raises the epoch of a medium that has no primary, and seals its last segments. A primary seals them itself.
func (r *refiller) fenceAndSeal(ctx context.Context, id atoll.MediumID) {
	if r.h.opts.Media == nil || time.Since(r.lastSealed[id]) < settleAgain {
		return
	}
	if r.lastSealed == nil {
		r.lastSealed = map[atoll.MediumID]time.Time{}
	}
	r.lastSealed[id] = time.Now()
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	if err := r.h.opts.Media.Settle(ctx, id); err != nil && !errors.Is(err, atoll.ErrBusy) {
		r.h.log.DebugContext(ctx, "medium not fenced and sealed", "medium", id, "node", r.id, "err", err)
	}
}

// lacks reports whether the refiller has to make a replica. Those that are listed as unverified are the primary's work.
func (r *refiller) lacks(ctx context.Context, s catalog.Sealed) (bool, error) {
	own, there, err := stream.ReplicaOn(ctx, r.node, s.Seg)
	if there && !own.Sealed {
		r.node.Trust(s.Seg)
	}
	if s.Coded && there && own.Length > 0 {
		// The scrub repairs a damaged header.
		if misplaced, err := r.h.opts.Nodes.HasMisplacedShard(ctx, s.Seg, r.id); misplaced || err != nil && !errors.Is(err, atoll.ErrCorrupt) {
			return misplaced, err
		}
	}
	return !slices.Contains(s.Unverified, r.id) && (!there || !own.Sealed && own.Length < s.Length), err
}

// copy makes the node's replica of a sealed segment, from the members that have all of it. current is the
// head's epoch, and was read before the records that list the segment.
func (r *refiller) copy(ctx context.Context, s catalog.Sealed, current atoll.Epoch) error {
	j, err := r.plan(ctx, s, current)
	if err != nil {
		return err
	}
	r.reportCopying(ctx, s.Seg.Medium)
	return r.replicate(ctx, s, j)
}

// sources returns the other members with a usable replica, and the lowest epoch of those replicas. It fails if there is
// none, with ErrTimeout if a member that may have one was late.
func (r *refiller) sources(ctx context.Context, seg atoll.SegmentID, usable func(wire.SegmentInfo) bool) (from []atoll.NodeID, epoch atoll.Epoch, _ error) {
	st := r.h.opts.Catalog.State()
	none := fmt.Errorf("no node that is up has segment %v", seg)
	for _, id := range st.CopysetOf(seg).Nodes {
		node, err := r.h.opts.Nodes.Node(id)
		if err != nil || id == r.id || !lives(st, id) {
			continue
		}
		c, there, err := stream.ReplicaOn(ctx, node, seg)
		if errors.Is(err, atoll.ErrTimeout) {
			none = fmt.Errorf("ask node %v for segment %v: %w", id, seg, err)
		} else if there && usable(c) {
			if from = append(from, id); epoch == 0 || c.Epoch < epoch {
				epoch = c.Epoch
			}
		}
	}
	if len(from) == 0 {
		return nil, 0, none
	}
	return from, epoch, nil
}

// plan finds the sources and the epoch for copy.
func (r *refiller) plan(ctx context.Context, s catalog.Sealed, current atoll.Epoch) (job, error) {
	from, epoch, err := r.sources(ctx, s.Seg, func(c wire.SegmentInfo) bool { return c.Length >= s.Length })
	if err != nil {
		return job{}, err
	}
	// A node refuses a replica under the epoch that deleted it. If that epoch is over and the segment is still recorded,
	// only this replica was given up, and the next epoch brings it back.
	fenced := r.node.FencedAt(s.Seg)
	if _, there, err := stream.ReplicaOn(ctx, r.node, s.Seg); err == nil && !there && fenced < current {
		fenced++
	}
	return job{seg: s.Seg, length: s.Length, epoch: max(epoch, fenced), from: from}, nil
}

// replicate carries out a plan.
func (r *refiller) replicate(ctx context.Context, s catalog.Sealed, j job) error {
	start := time.Now()
	ctx = qos.WithPacer(ctx, r.pacer)
	err := r.h.opts.Nodes.Replicate(ctx, s, j.epoch, j.from, r.id)
	if errors.Is(err, atoll.ErrExist) && r.mayReplace(ctx, s.Seg) {
		if err = r.node.Evict(ctx, s.Seg); err == nil {
			err = r.h.opts.Nodes.Replicate(ctx, s, max(j.epoch, r.node.FencedAt(s.Seg)), j.from, r.id)
		}
	}
	if err != nil {
		r.h.opts.Metrics.copied(0, time.Since(start))
		return err
	}
	r.h.opts.Metrics.copied(s.Length.Bytes(), time.Since(start))
	r.h.log.InfoContext(ctx, "absent replica created", "seg", s.Seg, "node", r.id)
	return nil
}

// mayReplace reports whether the node holds a misplaced shard that no repair needs (H7).
func (r *refiller) mayReplace(ctx context.Context, seg atoll.SegmentID) bool {
	if !r.h.opts.Nodes.CanRebuild(ctx, seg, r.id) {
		return false
	}
	misplaced, _ := r.h.opts.Nodes.HasMisplacedShard(ctx, seg, r.id)
	return misplaced && r.h.opts.Catalog.State().Restored == nil
}

// report sets what the node's reports say that it lacks.
func (r *refiller) report(lack *catalog.Lack) {
	r.h.mu.Lock()
	defer r.h.mu.Unlock()
	r.h.mu.lacks[r.id] = lack
}

// reportCopying reports a lack as soon as it is found, since a search may copy for hours.
func (r *refiller) reportCopying(ctx context.Context, id atoll.MediumID) {
	r.h.mu.Lock()
	reported := r.h.mu.lacks[r.id] != nil
	r.h.mu.Unlock()
	if !reported {
		r.report(&catalog.Lack{Medium: r.nameOf(ctx, id)})
	}
}

// onlyRevertedAnswer reports whether a set has a reverted member, and too few others to show all that it holds. A new
// member would then lack the same segments, and the one that it replaces may be the last to have them (H3).
func onlyRevertedAnswer(st *catalog.State, set catalog.Copyset) bool {
	reverted, current := 0, 0
	for _, id := range set.Nodes {
		if n := st.Nodes[id]; n.Counter.Reverted && n.State != catalog.NodeRemoved {
			reverted++
		} else if lives(st, id) {
			current++
		}
	}
	return reverted > 0 && current < max(1, set.Data)
}
