package maintenance

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Media that nobody has open are looked after by the leader's tender: deleted
// ones that clones still need give back all that no clone needs, and in a crowded
// cluster the others are opened now and then for what compaction can give back.
// One at a time, each visit bounded.

const (
	tendEvery = 2 * time.Second
	// shrinkTime bounds a visit of a deleted medium, and pinsEvery is how often
	// the pins of one are looked at that has given back what it could.
	shrinkTime = 30 * time.Second
	pinsEvery  = time.Minute
	// Tight is the part of the raw space in use from which closed volumes are
	// compacted, careTime bounds a visit (another server that wants the volume
	// waits a little longer than that), careEvery is the time between visits of
	// one volume and careEvery/crowdedCare that in a crowded cluster, where more
	// than crowded is in use.
	Tight       = 0.7
	careTime    = 4 * time.Second
	careEvery   = 6 * time.Hour
	crowdedCare = 36
	crowded     = 0.85
	// carePass is how many volumes one pass looks at.
	carePass = 16
)

// visit is what the tender remembers of a medium.
type visit struct {
	next   time.Time // when to look again
	pinned []uint64  // versions that were needed then
	done   bool      // nothing more to get while these are
}

// Tender is the state of one leader's care. It is used by one goroutine.
type Tender struct {
	w      *Worker
	pins   time.Duration // pinsEvery, less in a demo
	shrunk map[atoll.MediumID]*visit
	Cared  map[atoll.MediumID]time.Time // last visits of closed volumes
	failed compactionFailures
	after  string // where the round of those is

	drained   map[atoll.MediumID]time.Time // last visits of closed media with garbage
	passes    int                          // over those
	deadAfter string                       // where the search for dead primaries is
}

// NewTender returns a tender that remembers no visits.
func NewTender(w *Worker) *Tender {
	t := &Tender{w: w, pins: pinsEvery, shrunk: map[atoll.MediumID]*visit{}, Cared: map[atoll.MediumID]time.Time{}}
	t.drained, t.failed = map[atoll.MediumID]time.Time{}, compactionFailures{}
	if w.opts.Demo {
		t.pins = tendEvery
	}
	return t
}

// tend looks after media while this process leads.
func (w *Worker) tend(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer w.volumes.OnClose(cancel)()
	stop := periodic.Start(ctx, w.opts.Quotas.ReportSpace, w.moveClasses, w.compactIdle)
	defer func() { _ = stop() }()
	t := NewTender(w)
	forget := func() {
		*t = *NewTender(w)
		w.opts.Quotas.SetClosedGarbage(0)
	}
	w.opts.Jobs.Every(ctx, tendEvery,
		periodic.Job{Name: "reclaim the space of deleted media", If: w.leads, Else: forget, Run: atNow(t.shrinkAll)},
		periodic.Job{Name: "reclaim the garbage of closed media", If: w.leads, Run: t.reclaimClosed},
		periodic.Job{
			Name: "compact closed media", If: func() bool { return w.leads() && w.used() >= Tight },
			Run: func(ctx context.Context) error { return t.CareFor(ctx, time.Now(), w.used()) },
		},
	)
}

// shrinkAll visits the deleted media whose pins have changed.
func (t *Tender) shrinkAll(ctx context.Context, now time.Time) error {
	there := map[atoll.MediumID]bool{}
	for after := atoll.MediumID(0); ; {
		media, err := t.w.cat.Deleting(ctx, after, 100)
		if err != nil {
			return err
		}
		for _, m := range media {
			after = m.ID
			if m.State != catalog.MediumDetached {
				continue
			}
			there[m.ID] = true
			if err := t.shrinkOne(ctx, m, now); err != nil {
				if ctx.Err() != nil {
					return err
				}
				t.w.log.Warn("space reclaim failed for deleted medium; retrying", "medium", m.ID, "name", m.Name, "err", err)
			}
		}
		if len(media) < 100 {
			break
		}
	}
	for id := range t.shrunk {
		if !there[id] {
			delete(t.shrunk, id)
		}
	}
	return nil
}

// shrinkOne visits a deleted medium if there may be something to get.
func (t *Tender) shrinkOne(ctx context.Context, m catalog.Medium, now time.Time) error {
	v := t.shrunk[m.ID]
	if v == nil {
		v = &visit{}
		t.shrunk[m.ID] = v
	}
	if now.Before(v.next) {
		return nil
	}
	v.next = now.Add(t.pins)
	pinned, err := t.w.pinned(ctx, m.ID)
	if err != nil || len(pinned) == 0 || v.done && slices.Equal(pinned, v.pinned) {
		return err // without pins the controller takes all of it
	}
	if n, err := t.w.volumes.PrimaryOf(ctx, m.ID); err != nil || n != nil {
		v.next = now.Add(mediaset.IdleClose / 3) // it is about to be closed there
		return err
	}
	v.pinned = pinned
	if v.done, err = t.w.shrink(ctx, m); err == nil && !v.done {
		v.next = now
	}
	return err
}

// pinned lists the versions of a medium that clones or readers need.
func (w *Worker) pinned(ctx context.Context, id atoll.MediumID) ([]uint64, error) {
	pins, err := w.cat.Pins(ctx, id)
	if err != nil {
		return nil, err
	}
	var out []uint64
	for _, p := range pins {
		out = append(out, p.Version)
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// CareFor visits the next closed volume that was not visited for long, if one is
// among the next few. It returns an error while the visits of some volume keep failing.
func (t *Tender) CareFor(ctx context.Context, now time.Time, used float64) error {
	every := careEvery
	if used >= crowded {
		every /= crowdedCare
	}
	recs, err := t.w.cat.Media(ctx, t.after, carePass)
	if err != nil {
		return err
	}
	for _, m := range recs {
		t.after = m.Name
		pause := every
		if count := t.failed[m.ID].count; count > 0 {
			pause = min(every, time.Minute<<min(count, 10))
		}
		if m.State != catalog.MediumLive || now.Sub(t.Cared[m.ID]) < pause || t.w.volumes.Has(m.ID) {
			continue
		}
		if n, err := t.w.volumes.PrimaryOf(ctx, m.ID); err != nil || n != nil {
			continue // whoever has it open cares for it
		}
		more, err := t.w.compactClosed(ctx, m)
		if errors.Is(err, atoll.ErrBusy) || errors.Is(err, atoll.ErrNotExist) {
			continue // somebody opened or removed it just now
		}
		if !more {
			t.Cared[m.ID] = now
		}
		if ctx.Err() != nil {
			return err
		}
		t.failed.note(t.w, m.ID, err)
		return cmp.Or(t.failed.lasting(ctx, t.w), err)
	}
	if len(recs) < carePass {
		t.after = ""
		for id, at := range t.Cared { // of media that are gone, too
			if now.Sub(at) > 2*careEvery {
				delete(t.Cared, id)
				delete(t.failed, id)
			}
		}
	}
	return t.failed.lasting(ctx, t.w)
}
