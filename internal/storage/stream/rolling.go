package stream

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// Times of the work around segments.
const (
	catalogTimeout = 3 * time.Second // one try of a catalog transaction
	sealTimeout    = 3 * time.Second // sealing on a node that makes no progress
)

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
			switch j.fx.kind {
			case fxRegister:
				w.tell(w.registerSegment(j.fx.seg, j.fx.need))
			case fxConfirm:
				w.tell(event{kind: evConfirmed, seg: j.fx.seg, err: w.persist(j)})
			default:
				w.tell(event{kind: evRecorded, seg: j.fx.seg, err: w.persist(j)})
			}
		}
	}
}

// tell hands a result to the writer's goroutine.
func (w *Writer) tell(ev event) {
	select {
	case w.results <- ev:
	case <-w.ctx.Done():
	}
}

// registerSegment picks a copyset and registers a segment on it.
func (w *Writer) registerSegment(no segNo, need demand) event {
	ctx, cancel := context.WithTimeout(w.ctx, catalogTimeout)
	defer cancel()
	set, size, class, err := w.place(ctx, need)
	ev := event{kind: evRegistered, seg: no, nodes: set.Nodes, size: size, class: class, err: err}
	if err != nil {
		return ev
	}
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
	ctx, cancel := context.WithTimeout(w.ctx, catalogTimeout)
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

// create makes one copy of a segment.
func (w *Writer) create(fx effect) {
	s := w.seg(fx.seg)
	if fx.copy == 0 && w.opts.Metrics != nil {
		w.opts.Metrics.rolls.Inc()
	}
	w.wg.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, atoll.RequestTimeout)
		defer cancel()
		err := refusal(interruptible{s.nodes[fx.copy]}.Create(ctx, s.id, w.opts.Epoch, s.size|s.class.bits()), s.class)
		if err == nil {
			s.progress[fx.copy].failed.Store(false)
		}
		w.tell(event{kind: evCreated, seg: s.no, copy: fx.copy, err: err})
	})
}

// sealNodes seals the sound copies of a segment, side by side, and forgets it.
func (w *Writer) sealNodes(fx effect) {
	s := w.seg(fx.seg)
	w.wg.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, atoll.RequestTimeout)
		defer cancel()
		errs := make([]error, len(s.nodes))
		var all sync.WaitGroup
		for i, node := range s.nodes {
			if fx.mask&(1<<i) != 0 {
				continue
			}
			all.Go(func() {
				ctx, cancel := untilIdle(ctx, sealTimeout, func() time.Duration { return w.opts.Nodes.silence(s.ids[i]) })
				defer cancel()
				errs[i] = interruptible{node}.Seal(ctx, s.id, w.opts.Epoch, fx.at)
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
