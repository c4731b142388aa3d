package maintenance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
)

const (
	// drainStill is how long drain continues without progress. drainAgain is the delay before a medium is
	// drained again: at the next pass, before a writer that waits for the space gives up.
	drainStill = time.Second
	drainAgain = time.Second
	// deadPass is the number of media that one pass checks for a primary that died.
	deadPass = 64
)

// reclaimClosed sums up the garbage of closed media and, while space is short, drains them, starting with the
// one that has the most.
func (t *Tender) reclaimClosed(ctx context.Context) error {
	s := t.w
	garbage, err := s.cat.Garbage(ctx)
	if err != nil {
		return err
	}
	s.opts.Quotas.SetClosedGarbage(quota.SumOf(garbage))
	maps.DeleteFunc(t.drained, func(id atoll.MediumID, _ time.Time) bool { return garbage[id] == 0 })
	ids := slices.SortedFunc(maps.Keys(garbage), func(a, b atoll.MediumID) int { return cmp.Compare(garbage[b], garbage[a]) })
	until := time.Now().Add(careTime)
	for i, id := range ids {
		// Each pass checks some of the records, for media that were removed.
		short, checks := s.opts.Quotas.ShortOfSpace(), i%(len(ids)/carePass+1) == t.passes%(len(ids)/carePass+1)
		if !checks && !short || time.Now().After(until) {
			continue
		}
		rec, err := s.cat.Medium(ctx, id)
		deleted := err == nil && rec.State != catalog.MediumLive && rec.State != catalog.MediumTrashed
		switch {
		case errors.Is(err, atoll.ErrNotExist) || deleted:
			_ = s.cat.ClearGarbage(ctx, id) // The next pass tries again.
		case err != nil:
			return err
		case short && time.Since(t.drained[id]) > drainAgain:
			t.drain(ctx, rec)
			t.drained[id] = time.Now()
		}
	}
	t.passes++
	if s.opts.Quotas.ShortOfSpace() {
		return t.recoverDead(ctx, until)
	}
	return nil
}

// recoverDead opens media whose primary died and that nobody has opened since: they hold their open segments,
// and have left no record of their garbage.
func (t *Tender) recoverDead(ctx context.Context, until time.Time) error {
	s := t.w
	recs, err := s.cat.Media(ctx, t.deadAfter, deadPass)
	if err != nil {
		return err
	}
	for _, rec := range recs {
		if time.Now().After(until) {
			return nil
		}
		t.deadAfter = rec.Name
		h, err := s.cat.Head(ctx, rec.ID)
		if _, alive := s.cat.State().Processes[h.Process]; err == nil && !h.Process.IsZero() && !alive {
			t.drain(ctx, rec)
		}
	}
	if len(recs) < deadPass {
		t.deadAfter = ""
	}
	return nil
}

// drain opens a medium that nobody has open and keeps it open while it frees space that is needed.
func (t *Tender) drain(ctx context.Context, rec catalog.Medium) {
	s := t.w
	if n, err := t.w.volumes.PrimaryOf(ctx, rec.ID); err != nil || n != nil || s.volumes.Has(rec.ID) {
		return
	}
	err := t.w.volumes.Borrow(ctx, rec, careTime, func(ctx context.Context, o *mediaset.Handle) error {
		if o.Volume().Stats().LogBytes > mediaset.ReplayBytes {
			if err := o.Volume().Checkpoint(ctx); err != nil {
				return err
			}
		}
		o.Volume().Reclaim()
		last, since := int64(0), time.Now()
		return mediaset.Poll(ctx, o, func() bool {
			left := o.Volume().Reclaimable()
			if left != last {
				last, since = left, time.Now()
			}
			return left < quota.GarbageBytes || time.Since(since) > drainStill
		})
	})
	if err != nil && ctx.Err() == nil && !errors.Is(err, atoll.ErrBusy) {
		s.log.Warn("space of a closed medium not reclaimed; retrying", "medium", rec.ID, "err", err)
	}
}
