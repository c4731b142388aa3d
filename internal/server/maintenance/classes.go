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
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// classPass is how many media one pass looks at, and classTime bounds the work on one.
	classPass = 256
	classTime = 30 * time.Second
	// classAgain is the pause after an attempt that was of no use. It doubles with each further one, up to
	// classLongest. A change of the nodes ends it.
	classAgain   = time.Minute
	classLongest = time.Hour
)

// classMover opens the closed media whose data has to move to another disk class, or to be compressed. Open ones
// see to that themselves. One goroutine uses it.
type classMover struct {
	w      *Worker
	after  string                   // The round continues after this name.
	layout uint32                   // layout is the State.ClassLayout for which paused holds.
	paused map[atoll.MediumID]pause // The last attempt on these media was of no use.

	found bool      // This round has met a medium with a class or compression.
	rest  time.Time // In a cluster without classes, no round begins before this time.
}

// moveClasses runs a classMover while this process leads.
func (w *Worker) moveClasses(ctx context.Context) {
	c := &classMover{w: w, paused: map[atoll.MediumID]pause{}}
	active := func() bool {
		st := w.cat.State()
		// A medium that compresses has a code.
		mayCompress := len(st.Codes) > 0 && time.Now().After(c.rest)
		return w.leadsVerified() && (len(st.Classes) > 0 || mayCompress)
	}
	w.opts.Jobs.Every(ctx, tendEvery, periodic.Job{Name: "check the disk classes of closed media", If: active, Run: c.pass})
}

// pass moves the data of those of the next media that need it.
func (c *classMover) pass(ctx context.Context) error {
	media, err := c.w.cat.Media(ctx, c.after, classPass)
	if err != nil {
		return err
	}
	c.advance(media)
	st := c.w.cat.State()
	layout := st.ClassLayout()
	maps.DeleteFunc(c.paused, func(_ atoll.MediumID, p pause) bool { return layout != c.layout || time.Since(p.until) > classLongest })
	c.layout = layout
	media = slices.DeleteFunc(media, func(m catalog.Medium) bool {
		return !m.Policy.HasClasses() || c.paused[m.ID].holds(targetsOf(st, m.Policy), time.Now())
	})
	ids := make([]atoll.MediumID, len(media))
	for i, m := range media {
		ids[i] = m.ID
	}
	heads, err := c.w.cat.HeadsOf(ctx, ids)
	if err != nil {
		return err
	}
	for _, m := range media {
		if !c.w.leads() || !needsMove(st, layout, m.Policy, heads[m.ID], time.Now()) {
			delete(c.paused, m.ID)
			continue
		}
		if err := c.moveData(ctx, m); err != nil && ctx.Err() == nil && !errors.Is(err, atoll.ErrBusy) && !errors.Is(err, atoll.ErrNotExist) {
			c.w.log.Warn("data of a closed medium not moved to its disk class; retrying", "medium", m.ID, "err", err)
		}
	}
	return nil
}

// advance moves the round past some media. A round that has found nothing to look after is followed by a rest.
func (c *classMover) advance(media []catalog.Medium) {
	c.found = c.found || slices.ContainsFunc(media, func(m catalog.Medium) bool { return m.Policy.HasClasses() })
	if len(media) == classPass {
		c.after = media[classPass-1].Name
		return
	}
	if !c.found {
		c.rest = time.Now().Add(classAgain)
	}
	c.after, c.found = "", false
}

// needsMove reports whether a medium is closed, may have data that belongs on another class by now, and has
// a class that can take it.
func needsMove(st *catalog.State, layout uint32, p catalog.Policy, h catalog.Head, now time.Time) bool {
	_, open := st.Processes[h.Process]
	_, inDoubt := st.Defects[catalog.DefectKey{Medium: h.Medium, Code: catalog.DefectInDoubt}]
	if open || inDoubt || h.Epoch == 0 {
		return false
	}
	can := targetsOf(st, p)
	if h.Summary == nil || h.Summary.Classes.Layout != layout || h.Summary.Classes.Misplaced > 0 { // A primary that crashes leaves no summary.
		return can.replicas || can.sealed
	}
	due := h.Summary.Classes.Due
	mayCool := can.sealed && !due.IsZero()
	return mayCool && (!now.Before(due) || coolsEarly(st, p))
}

// targets says which of a medium's classes can take existing data.
type targets struct{ replicas, sealed bool }

func targetsOf(st *catalog.State, p catalog.Policy) (can targets) {
	for _, n := range p.ClassNeeds() {
		if n.Sealed {
			can.sealed = writableNodes(st, n.Class, 1) >= n.Nodes
		} else {
			can.replicas = writableNodes(st, n.Class, medium.MoveBelow) >= n.Nodes
		}
	}
	if code := p.SealedCode(); p.Compress && p.ShardClass() == "" {
		can.sealed = writableNodes(st, "", 1) >= code.Data+code.Parity
	}
	return can
}

// pause keeps a medium from being opened again.
type pause struct {
	until   time.Time
	length  time.Duration
	targets targets // The pause ends when these change.
}

// holds reports whether the pause is in force.
func (p pause) holds(can targets, now time.Time) bool { return can == p.targets && now.Before(p.until) }

// next returns the pause after another useless attempt.
func (p pause) next(can targets, now time.Time) pause {
	length := classAgain
	if can == p.targets {
		length = min(max(2*p.length, classAgain), classLongest)
	}
	return pause{now.Add(length), length, can}
}

// coolsEarly reports whether a medium's class is so full that its data goes to the cold class before its age.
func coolsEarly(st *catalog.State, p catalog.Policy) bool {
	return p.ColdClass != "" && writableNodes(st, p.Class, medium.CoolEarly) < p.Replicas
}

// writableNodes counts the nodes of a class ("" for all) that take writes and of which at most a part is in use.
func writableNodes(st *catalog.State, class string, part float64) (count int) {
	for _, n := range st.Nodes {
		r := n.Report
		if n.ActiveIn(class) && !r.Full && !r.ReadOnly && float64(r.Total-r.Free) <= part*float64(r.Total) {
			count++
		}
	}
	return count
}

// moveData keeps a medium open while its data moves, unless another server wants it.
func (c *classMover) moveData(ctx context.Context, rec catalog.Medium) error {
	if p, err := c.w.volumes.PrimaryOf(ctx, rec.ID); err != nil || p != nil || c.w.volumes.Has(rec.ID) || c.w.volumes.IsForced(rec.ID) {
		return err
	}
	onTrack, can := false, targetsOf(c.w.cat.State(), rec.Policy)
	defer func() {
		if onTrack {
			delete(c.paused, rec.ID)
		} else {
			c.paused[rec.ID] = c.paused[rec.ID].next(can, time.Now())
		}
	}()
	return c.w.volumes.Borrow(ctx, rec, classTime, func(ctx context.Context, o *mediaset.Handle) error {
		agesErr := o.Medium().LearnAges(ctx) // Other data can move without them.
		o.Volume().Reclaim()
		err := mediaset.Poll(ctx, o, func() bool { return !o.Recoding() })
		s := o.Medium().ClassSummary()
		nothingDue := agesErr == nil && s.Misplaced == 0 && s.Due.After(time.Now())
		onTrack = o.Medium().Stats().Moved > 0 || nothingDue && !coolsEarly(c.w.cat.State(), rec.Policy)
		return errors.Join(agesErr, err)
	})
}
