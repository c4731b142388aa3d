package heal

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	// setsAtOnce is how many copysets one pass of a node looks at, copiesAtOnce
	// how many segments it copies side by side.
	setsAtOnce   = 4
	copiesAtOnce = 4
	again        = time.Second // until the next pass when there was nothing to copy
	settleAgain  = 10 * time.Second
	settlesMost  = 4 // media settled in one pass
	settleTime   = 30 * time.Second
)

// worker makes one node of this process a member of the copysets that it is to
// join.
type worker struct {
	h     *Healer
	id    atoll.NodeID
	node  Node
	pacer *limiter

	// Of its goroutine.
	seen     map[atoll.CopysetID]time.Time // since when a move is known here
	stalled  map[atoll.CopysetID]time.Time // when a pass last got nowhere with it
	verified map[atoll.SegmentID]atoll.BlockNo
	places   map[atoll.CopysetID]atoll.NodeID // the old members whose places verified is about
	tried    map[atoll.MediumID]time.Time

	mu struct {
		sync.Mutex
		catalog.Healing
		at    time.Time // of the last rate
		bytes int64     // done then

		failures map[atoll.SegmentID]failure
		waits    map[atoll.CopysetID]wait
	}
}

func newWorker(h *Healer, id atoll.NodeID, node Node) *worker {
	w := &worker{h: h, id: id, node: node, seen: map[atoll.CopysetID]time.Time{}, stalled: map[atoll.CopysetID]time.Time{},
		verified: map[atoll.SegmentID]atoll.BlockNo{}, places: map[atoll.CopysetID]atoll.NodeID{}, tried: map[atoll.MediumID]time.Time{}}
	w.pacer = &limiter{rate: h.repairRate, users: h.opts.Users}
	w.mu.at, w.mu.failures, w.mu.waits = time.Now(), map[atoll.SegmentID]failure{}, map[atoll.CopysetID]wait{}
	return w
}

// run works until the node has no copyset to join any more.
func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := w.h.opts.Catalog.Changed()
		st := w.h.opts.Catalog.State()
		sets := incoming(st, w.id)
		if len(sets) == 0 || w.h.opts.Local()[w.id] != w.node {
			return
		}
		w.note(func(p *catalog.Healing) { p.Sets = len(sets) })
		ripe := w.ripe(sets)
		if w.pass(ctx, st, ripe) {
			continue
		}
		pause := listingPause(st, ripe)
		if pause > again {
			_ = retry.Sleep(ctx, pause) // The loop ends with the context.
			continue
		}
		t := time.NewTimer(again)
		select {
		case <-ctx.Done():
		case <-changed:
			_ = retry.Sleep(ctx, again/2) // nodes report all the time
		case <-t.C:
		}
		t.Stop()
	}
}

// listedPerSecond is how many segments of one node a worker lists each second while it makes no progress.
const listedPerSecond = 30_000

// listingPause returns the time until the members of some sets may be listed again.
func listingPause(st *catalog.State, sets []catalog.Copyset) time.Duration {
	segments := 0
	for _, set := range sets {
		for _, id := range set.Nodes {
			segments = max(segments, st.Nodes[id].Report.Segments)
		}
	}
	return time.Duration(segments) * time.Second / listedPerSecond
}

// ripe returns the first sets whose moves have been known for long enough (H6). Those that
// wait for something take turns behind the others.
func (w *worker) ripe(sets []catalog.Copyset) []catalog.Copyset {
	slices.SortStableFunc(sets, func(a, b catalog.Copyset) int { return w.stalled[a.ID].Compare(w.stalled[b.ID]) })
	var out []catalog.Copyset
	for _, set := range sets {
		if w.seen[set.ID].IsZero() {
			w.seen[set.ID] = time.Now()
		}
		if time.Since(w.seen[set.ID]) >= w.h.opts.Delay && !w.rests(set.ID) && len(out) < setsAtOnce {
			out = append(out, set)
		}
	}
	for id := range w.seen {
		if !slices.ContainsFunc(sets, func(s catalog.Copyset) bool { return s.ID == id }) {
			delete(w.seen, id)
			delete(w.stalled, id)
			w.forgetWait(id)
			w.forgetFailures(func(seg atoll.SegmentID) bool {
				return !slices.ContainsFunc(sets, func(s catalog.Copyset) bool { return s.Contains(seg) })
			})
		}
	}
	return out
}

// pass lists, copies and finishes some sets; true if it got on.
func (w *worker) pass(ctx context.Context, st *catalog.State, sets []catalog.Copyset) (progress bool) {
	if len(sets) == 0 {
		return false
	}
	ask := []atoll.NodeID{w.id}
	for _, set := range sets {
		w.place(set)
		for _, id := range set.Nodes {
			if lives(st, id) && !slices.Contains(ask, id) {
				ask = append(ask, id)
			}
		}
	}
	lists := w.h.list(ctx, ask, func(c wire.SegmentInfo) bool {
		return slices.ContainsFunc(sets, func(set catalog.Copyset) bool { return set.Contains(c.Seg) })
	})
	verdicts := make([]verdict, len(sets))
	var jobs []job
	var waiting []atoll.SegmentID
	known := lookup{}
	for i, set := range sets {
		decide := func(recorded map[atoll.SegmentID]atoll.BlockNo) verdict {
			v := judge(removedLeave(st, set), w.id, lists, w.verified, recorded, func(id atoll.NodeID) bool { return lives(st, id) })
			v.waiting = slices.DeleteFunc(v.waiting, func(s atoll.SegmentID) bool { return w.ignore(ctx, known, s) })
			return v
		}
		v := decide(nil)
		waiting = append(waiting, v.waiting...)
		if recorded := w.recorded(ctx, set, v.waiting); len(recorded) > 0 {
			v = decide(recorded)
		}
		verdicts[i] = v
		jobs = append(jobs, v.jobs...)
	}
	w.expect(jobs, len(waiting))
	failed := w.copyAll(ctx, jobs)
	for i, set := range sets {
		v := &verdicts[i]
		copied := slices.ContainsFunc(v.jobs, func(j job) bool { return !failed[j.seg] })
		if copied {
			delete(w.stalled, set.ID)
		} else {
			w.stalled[set.ID] = time.Now()
		}
		v.jobs = slices.DeleteFunc(v.jobs, func(j job) bool { return !failed[j.seg] || w.ignore(ctx, known, j.seg) })
		v.jobs = w.withoutDeleted(ctx, set, v.jobs)
		w.forgetFailures(func(seg atoll.SegmentID) bool {
			_, pending := slices.BinarySearchFunc(v.jobs, seg, func(j job, seg atoll.SegmentID) int { return compare(j.seg, seg) })
			return set.Contains(seg) && !pending
		})
		finished := w.finish(ctx, set, v)
		if progress = progress || finished; finished || copied || len(v.jobs) > 0 {
			w.forgetWait(set.ID)
		} else {
			w.noteWait(ctx, set.ID, v)
		}
	}
	if len(jobs) > len(failed) {
		progress = true
	}
	w.settle(ctx, waiting)
	return progress
}

// place forgets what was verified for another member's place in the set: of a coded
// segment that is another shard.
func (w *worker) place(set catalog.Copyset) {
	m, _ := set.Incoming(w.id)
	if old, is := w.places[set.ID]; !is || old != m.Old {
		w.forget(set)
		w.places[set.ID] = m.Old
	}
}

func (w *worker) forget(set catalog.Copyset) {
	for seg := range w.verified {
		if set.Contains(seg) {
			delete(w.verified, seg)
		}
	}
	delete(w.places, set.ID)
}

func (w *worker) failed(ctx context.Context, what string, set atoll.CopysetID, err error) {
	if ctx.Err() == nil && !errors.Is(err, atoll.ErrConflict) && !errors.Is(err, atoll.ErrNotExist) {
		w.h.log.WarnContext(ctx, what, "copyset", set, "node", w.id, "err", err)
	}
}

// lookup is what the catalog says of the media whose segments hold moves up.
type lookup map[atoll.MediumID]*catalog.Head // nil: it is being deleted, or gone

// ignore reports whether nobody will read a segment or complete its copies, by a
// positive record: its medium is being deleted, or gone, or its owner has
// dropped it.
func (w *worker) ignore(ctx context.Context, known lookup, seg atoll.SegmentID) bool {
	h := w.h.head(ctx, known, seg.Medium)
	return h == nil || h.HasDropped(seg)
}

// head returns a medium's entry of known, and asks the catalog the first time. A head that
// cannot be read is empty.
func (h *Healer) head(ctx context.Context, known lookup, id atoll.MediumID) *catalog.Head {
	head, asked := known[id]
	if !asked {
		head = &catalog.Head{}
		m, err := h.opts.Catalog.Medium(ctx, id)
		if errors.Is(err, atoll.ErrNotExist) || err == nil && m.State == catalog.MediumDeleting {
			head = nil
		} else if now, err := h.opts.Catalog.Head(ctx, id); err == nil {
			head = &now
		}
		known[id] = head
	}
	return head
}

// copyAll makes copies, some side by side. It returns those that are not whole.
func (w *worker) copyAll(ctx context.Context, jobs []job) map[atoll.SegmentID]bool {
	failed := map[atoll.SegmentID]bool{}
	var mu sync.Mutex
	var all sync.WaitGroup
	places := make(chan struct{}, copiesAtOnce)
	for i, j := range jobs {
		places <- struct{}{}
		if _, is := w.h.opts.Catalog.State().CopysetOf(j.seg).Incoming(w.id); !is || ctx.Err() != nil || time.Now().Before(w.failure(j.seg).retry) {
			mu.Lock()
			failed[j.seg] = true
			mu.Unlock()
			<-places
			continue
		}
		all.Go(func() {
			defer func() { <-places }()
			err := w.copy(ctx, i, j)
			if err != nil {
				w.noteFailure(ctx, j.seg, err)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[j.seg] = true
				if ctx.Err() == nil {
					w.note(func(p *catalog.Healing) { p.Err = err.Error() })
					w.h.log.WarnContext(ctx, "replica not created; retrying", "seg", j.seg, "node", w.id, "err", err)
				}
				return
			}
			w.verified[j.seg] = j.length
		})
	}
	all.Wait()
	return failed
}

// copy makes one copy, from each source in turn until one gives all of it; the
// first source changes from copy to copy.
func (w *worker) copy(ctx context.Context, turn int, j job) error {
	at := turn % len(j.from)
	from := append(slices.Clone(j.from[at:]), j.from[:at]...)
	ctx = qos.WithPacer(ctx, w.pacer)
	start := time.Now()
	sealed := catalog.Sealed{Seg: j.seg, Length: j.length}
	// A former member may have seen a later epoch than the sources. A deletion still refuses its own epoch (H6).
	j.epoch = max(j.epoch, w.node.FencedAt(j.seg))
	err := w.h.opts.Nodes.Replicate(ctx, sealed, j.epoch, from, w.id)
	if errors.Is(err, atoll.ErrExist) {
		// The member that has this shard's place was read back when it got it.
		if err = w.node.Evict(ctx, j.seg); err == nil {
			err = w.h.opts.Nodes.Replicate(ctx, sealed, j.epoch, from, w.id)
		}
	}
	if err != nil {
		w.h.opts.Metrics.copied(0, time.Since(start))
		return err
	}
	w.h.opts.Metrics.copied(j.length.Bytes(), time.Since(start))
	w.note(func(p *catalog.Healing) {
		p.Copies, p.Bytes, p.Done, p.Err = p.Copies-1, p.Bytes-j.length.Bytes(), p.Done+j.length.Bytes(), ""
	})
	return nil
}

// finish makes the node a member when it holds everything (H2). The set is as it
// was before the listing began; any change of it since makes this void.
func (w *worker) finish(ctx context.Context, set catalog.Copyset, v *verdict) bool {
	m, is := set.Incoming(w.id)
	if !is || !m.Settled || !v.done() || ctx.Err() != nil || onlyRevertedAnswer(w.h.opts.Catalog.State(), set) {
		return false
	}
	next, err := w.h.opts.Catalog.FinishMove(ctx, set, w.id)
	if err != nil {
		w.failed(ctx, "replacement not finished", set.ID, err)
		return false
	}
	w.forget(set)
	w.h.log.InfoContext(ctx, "member replaced", "copyset", set.ID, "old", m.Old, "node", w.id, "why", m.Why, "ver", next.Version)
	return true
}

// settle sees to media that hold moves up and have no owner.
func (w *worker) settle(ctx context.Context, waiting []atoll.SegmentID) {
	if w.h.opts.Media == nil {
		return
	}
	slices.SortStableFunc(waiting, func(a, b atoll.SegmentID) int { return w.tried[a.Medium].Compare(w.tried[b.Medium]) })
	done := 0
	for _, seg := range waiting {
		if time.Since(w.tried[seg.Medium]) < settleAgain || done == settlesMost || ctx.Err() != nil {
			continue
		}
		w.tried[seg.Medium] = time.Now()
		done++
		settling, cancel := context.WithTimeout(ctx, settleTime)
		if err := w.h.opts.Media.Settle(settling, seg.Medium); err != nil && !errors.Is(err, atoll.ErrBusy) {
			w.failed(ctx, "medium not checkpointed; its copyset waits for it", seg.Copyset, err)
		}
		cancel()
	}
}

func (w *worker) note(fn func(*catalog.Healing)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn(&w.mu.Healing)
}

// expect notes what a pass is to copy.
func (w *worker) expect(jobs []job, waiting int) {
	w.note(func(p *catalog.Healing) {
		p.Copies, p.Bytes, p.Waiting = len(jobs), 0, waiting
		for _, j := range jobs {
			p.Bytes += j.length.Bytes()
		}
	})
}

// progress returns how far the node is, with the rate since the last call.
func (w *worker) progress() *catalog.Healing {
	w.mu.Lock()
	defer w.mu.Unlock()
	if d := time.Since(w.mu.at); d >= time.Second {
		w.mu.Rate = int64(float64(w.mu.Done-w.mu.bytes) / d.Seconds())
		w.mu.at, w.mu.bytes = time.Now(), w.mu.Done
	}
	p := w.mu.Healing
	p.Stall = withWaits(stallOf(w.mu.failures), w.mu.waits)
	return &p
}
