package stream

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// sealTimeout is how long a seal waits for a node that makes no progress.
const sealTimeout = 3 * time.Second

// catalogJob is something to enter into the medium's record.
type catalogJob struct {
	fx     effect
	sealed catalog.Sealed
}

// report queues a catalog transaction.
func (w *Writer) report(fx effect) {
	j := catalogJob{fx: fx}
	if m := w.opts.Metrics; m != nil && fx.mask != 0 {
		m.breaks.Inc()
	}
	if fx.kind == fxRecord {
		s := w.seg(fx.seg)
		j.sealed = catalog.Sealed{Seg: s.id, Lane: w.opts.Lane, Length: fx.at}
		for i, id := range s.ids {
			if fx.mask&(1<<i) != 0 {
				j.sealed.Unverified = append(j.sealed.Unverified, id)
			}
		}
		w.log.Info("segment sealed", "seg", s.id, "len", fx.at, "unverified", j.sealed.Unverified)
	}
	w.catalog <- j // has room: the core bounds its open segments
}

// runCatalog carries out the catalog transactions, one after another.
func (w *Writer) runCatalog() {
	for {
		select {
		case <-w.ctx.Done():
			return
		case j := <-w.catalog:
			w.tell(w.transact(j))
		}
	}
}

// transact carries out one catalog job.
func (w *Writer) transact(j catalogJob) (ev event) {
	n := w.opts.Nodes
	w.recording.Store(int64(max(n.now(), 1)))
	defer w.recording.Store(0)
	switch j.fx.kind {
	case fxRegister:
		ev = w.registerSegment(j.fx)
	case fxConfirm:
		ev = event{kind: evConfirmed, seg: j.fx.seg, err: w.persist(j)}
	default:
		ev = event{kind: evRecorded, seg: j.fx.seg, err: w.persist(j)}
	}
	if ev.err == nil {
		n.recorded.Store(int64(n.now()))
	}
	return ev
}

// tell hands a result to the writer's goroutine.
func (w *Writer) tell(ev event) {
	select {
	case w.results <- ev:
	case <-w.ctx.Done():
	}
}

// registerSegment picks a copyset and registers a segment on it.
func (w *Writer) registerSegment(fx effect) event {
	ctx, cancel := context.WithTimeout(w.ctx, atoll.RequestTimeout)
	defer cancel()
	set, size, class, err := w.place(ctx, fx.need)
	if err == nil && slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool { return w.opts.Nodes.refuses(ctx, id) }) {
		set, size, class, err = w.place(ctx, fx.need)
	}
	ev := event{kind: evRegistered, seg: fx.seg, nodes: set.Nodes, size: size, class: class, err: err}
	if err != nil {
		return ev
	}
	if fx.retry && !w.opts.Nodes.retries.Allow() {
		ev.err = errNoRetry
		return ev
	}
	w.retrying.Store(fx.retry)
	// If this server fails before the only remote replica exists, a successor gets one answer: Absent (R1).
	ev.tentative = len(set.Nodes) > 1 && w.opts.Nodes.countRemote(set.Nodes) == 1
	ev.id, ev.err = w.opts.Registry.Register(ctx, w.opts.Lane, set.ID, ev.size, ev.tentative)
	if want := w.policy().Replicas; ev.err == nil && len(set.Nodes) < want {
		w.log.Warn("segment has too few replicas", "seg", ev.id, "copies", len(set.Nodes), "want", want)
		if m := w.opts.Metrics; m != nil {
			m.short.Inc()
		}
	}
	return ev
}

// persist records a confirmation, a seal or an abandon, however often it takes.
func (w *Writer) persist(j catalogJob) error {
	backoff := retry.NewBackoff(10*time.Millisecond, time.Second)
	for {
		err := w.tryPersist(j)
		if err == nil || w.ctx.Err() != nil || isFinal(err) {
			return err
		}
		w.log.Warn("segment record not written", "seg", j.fx.id, "err", err)
		if backoff.Wait(w.ctx) != nil {
			return err
		}
	}
}

func (w *Writer) tryPersist(j catalogJob) error {
	ctx, cancel := context.WithTimeout(w.ctx, atoll.RequestTimeout)
	defer cancel()
	switch j.fx.kind {
	case fxConfirm:
		return w.opts.Registry.Confirm(ctx, j.fx.id)
	case fxAbandon:
		return w.opts.Registry.Abandon(ctx, j.fx.id)
	}
	return w.opts.Registry.Seal(ctx, j.sealed)
}

// isFinal reports whether repeating a catalog transaction is of no use.
func isFinal(err error) bool {
	for _, kind := range []error{atoll.ErrFenced, atoll.ErrNotExist, atoll.ErrInvalid, atoll.ErrClosed} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// create makes one copy of a segment. After a delay it asks for the same copy again, until the core gives the
// segment up (W7).
func (w *Writer) create(fx effect) {
	s := w.seg(fx.seg)
	if fx.copy == 0 && w.opts.Metrics != nil {
		w.opts.Metrics.rolls.Inc()
	}
	w.wg.Go(func() {
		node := w.opts.Nodes.watch(s.ids[fx.copy], interruptible{s.nodes[fx.copy]})
		for backoff := retry.NewBackoff(10*time.Millisecond, briefSilence); ; {
			err := node.Create(s.creating, s.id, w.opts.Epoch, s.size|s.class.bits())
			if err == nil {
				s.progress[fx.copy].failed.Store(false)
			}
			if !isDelay(err) || backoff.Wait(s.creating) != nil {
				w.tell(event{kind: evCreated, seg: s.no, copy: fx.copy, err: refusal(err, s.class)})
				return
			}
		}
	})
}

// sealNodes seals the sound copies of a segment, side by side, and forgets it.
func (w *Writer) sealNodes(fx effect) {
	s := w.seg(fx.seg)
	w.wg.Go(func() {
		n, limit := w.opts.Nodes, sealTimeout
		if !fx.wait { // Nothing waits for these seals, and one that is given up has to be repeated later.
			limit = 2 * atoll.RequestTimeout
		}
		errs := make([]error, len(s.nodes))
		var all sync.WaitGroup
		for i, node := range s.nodes {
			if fx.mask&(1<<i) != 0 {
				continue
			}
			all.Go(func() {
				ctx, cancel := n.whileWorking(w.ctx, s.ids, i, limit)
				defer cancel()
				if errs[i] = n.watch(s.ids[i], interruptible{node}).Seal(ctx, s.id, w.opts.Epoch, fx.at); errs[i] == nil {
					n.acknowledged.Store(int64(n.now()))
				}
			})
		}
		all.Wait()
		ev := event{kind: evNodesSealed, seg: s.no}
		for i, err := range errs {
			if err != nil {
				ev.mask |= 1 << i
				w.log.Warn("replica not sealed", "seg", s.id, "node", s.ids[i], "err", err)
			}
		}
		if fx.wait {
			w.tell(ev)
		}
	})
}
