package maintenance

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	idleEvery   = 15 * time.Second // The leader lists the closed media with garbage this often.
	idleTimeout = time.Hour        // An attempt ends after this time, and a later one continues it.
	idleKept    = 24 * time.Hour   // A medium that reports no garbage for this long is forgotten.
)

// idleCompactor opens the closed media whose garbage exceeds volume.GarbageShare, while this server is idle. Open ones
// see to that themselves. One goroutine uses it.
type idleCompactor struct {
	w      *Worker
	media  map[atoll.MediumID]*closedGarbage
	failed compactionFailures
}

// closedGarbage is what the leader remembers of a medium that has reported garbage.
type closedGarbage struct {
	seen     time.Time // The medium last had a report at this time.
	accepted int64     // This much garbage was below the share, or was left by a complete compaction.
	pause    pause     // The pause is zero unless an attempt is pending.
}

// due takes a report, and returns whether it has differed from the accepted one for long enough.
func (g *closedGarbage) due(bytes int64, now time.Time) bool {
	g.seen = now
	if max(bytes-g.accepted, g.accepted-bytes) <= g.accepted/8 {
		return false
	}
	if g.pause.until.IsZero() {
		g.pause.until = now.Add(volume.IdlePeriod)
	}
	return !now.Before(g.pause.until)
}

// compactIdle runs an idleCompactor while this process leads.
func (w *Worker) compactIdle(ctx context.Context) {
	c := &idleCompactor{w: w, media: map[atoll.MediumID]*closedGarbage{}, failed: compactionFailures{}}
	w.opts.Jobs.Every(ctx, idleEvery, periodic.Job{Name: "check closed media for garbage", If: w.leadsVerified, Run: c.pass})
}

// pass compacts the media that are due.
func (c *idleCompactor) pass(ctx context.Context) error {
	w := c.w
	garbage, err := w.cat.Garbage(ctx)
	if err != nil {
		return err
	}
	maps.DeleteFunc(c.media, func(_ atoll.MediumID, g *closedGarbage) bool { return time.Since(g.seen) > idleKept })
	for _, id := range slices.Sorted(maps.Keys(garbage)) {
		g := c.media[id]
		if g == nil {
			g = &closedGarbage{}
			c.media[id] = g
		}
		if !g.due(garbage[id], time.Now()) || !w.leads() || !w.opts.Quotas.Pool().Idle() || w.opts.Quotas.ShortOfSpace() {
			continue
		}
		left, err := c.compact(ctx, id, garbage[id])
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil || errors.Is(err, atoll.ErrNotExist):
			g.accepted, g.pause = left, pause{}
			c.failed.note(w, id, nil)
		case postponed(err):
			g.pause = g.pause.next(targets{}, time.Now())
			w.log.Debug("idle compaction of a closed medium postponed", "medium", id, "err", err)
		default:
			g.pause = g.pause.next(targets{}, time.Now())
			c.failed.note(w, id, err)
		}
	}
	maps.DeleteFunc(c.failed, func(id atoll.MediumID, _ compactionFailure) bool { return garbage[id] == 0 })
	return c.failed.lasting(ctx, w)
}

// postponed reports whether an attempt has given way to other work or run out of time, which is no failure.
func postponed(err error) bool {
	return errors.Is(err, atoll.ErrBusy) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// compact compacts a closed medium that reports garbage, unless that is too little, and returns what is left.
func (c *idleCompactor) compact(ctx context.Context, id atoll.MediumID, garbage int64) (left int64, err error) {
	w := c.w
	rec, err := w.cat.Medium(ctx, id)
	if err != nil {
		return garbage, err
	}
	h, err := w.cat.Head(ctx, id)
	if err != nil || belowShare(rec, h.Summary, garbage) {
		return garbage, err
	}
	st := w.cat.State()
	_, open := st.Processes[h.Process]
	_, inDoubt := st.Defects[catalog.DefectKey{Medium: id, Code: catalog.DefectInDoubt}]
	inUse := open || w.volumes.Has(id) || w.volumes.IsForced(id)
	if rec.State != catalog.MediumLive || inUse || inDoubt || writableNodes(st, "", 1) < rec.Policy.Replicas {
		return garbage, atoll.ErrBusy
	}
	err = w.volumes.Borrow(ctx, rec, idleTimeout, func(ctx context.Context, o *mediaset.Handle) error {
		err := o.Volume().CompactIdle(ctx)
		garbage = o.Volume().Reclaimable()
		return err
	})
	return garbage, err
}

// belowShare reports whether a medium's summary proves that its garbage, over all replicas, is within
// volume.GarbageShare. That of a clone also counts the ancestors' data, and so proves nothing.
func belowShare(rec catalog.Medium, s *catalog.Summary, garbage int64) bool {
	dead := garbage / int64(max(rec.Policy.Replicas, 1))
	return s != nil && rec.Parent == nil && float64(dead) <= volume.GarbageShare*float64(s.Mapped+dead)
}
