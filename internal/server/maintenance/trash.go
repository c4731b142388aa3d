package maintenance

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// scarce is the fraction of the raw space in use from which the trash is emptied before its time, and
// scarceFor how long that must last. Writers are held below it as long as compaction can free space, so above
// it only the trash can. What nodes report lags behind deletions, and a burst of writes holds space for a
// moment that it does not need.
const (
	scarce    = 0.94
	scarceFor = 10 * time.Second
)

// protectionRetry is the pause before another try to purge a medium that is locked, or whose versions could not be read.
const protectionRetry = 10 * time.Minute

// Scarcity tracks how long space has been scarce with no deletion under way, and which media in the trash
// have expired.
type Scarcity struct {
	since time.Time
	late  host.Overdue[atoll.MediumID]
	// protected has the times of removal of the media that have a protected version although their notes deny it.
	protected map[atoll.MediumID]time.Time
	// unknown has the times of the next try for the media that are locked, or whose protection is unknown.
	unknown map[atoll.MediumID]time.Time
}

// lasts records the current usage and reports whether media must be purged early.
func (c *Scarcity) lasts(now time.Time, used float64, deleting bool) bool {
	switch {
	case used < scarce || deleting:
		c.since = time.Time{}
	case c.since.IsZero():
		c.since = now
	}
	return !c.since.IsZero() && now.Sub(c.since) >= scarceFor
}

// toPurge returns the expired media in the trash. If there are none and early is set, it returns the oldest.
// It passes over media that have protected versions, or may have.
func (c *Scarcity) toPurge(all map[atoll.MediumID]catalog.Trash, now time.Time, early bool) []atoll.MediumID {
	kept := make(map[atoll.MediumID]host.Span, len(all))
	var oldest atoll.MediumID
	stillProtected, stillUnknown := map[atoll.MediumID]time.Time{}, map[atoll.MediumID]time.Time{}
	for id, t := range all {
		if removed, found := c.protected[id]; t.Protected || found && removed.Equal(t.Removed) {
			stillProtected[id] = t.Removed
			continue
		}
		kept[id] = host.Span{From: t.Removed, Until: t.Expires}
		if now.Before(c.unknown[id]) {
			stillUnknown[id] = c.unknown[id]
		} else if oldest == 0 || t.Removed.Before(all[oldest].Removed) {
			oldest = id
		}
	}
	c.protected, c.unknown = stillProtected, stillUnknown
	purge := slices.DeleteFunc(c.late.Pick(kept, now), func(id atoll.MediumID) bool { return now.Before(c.unknown[id]) })
	if len(purge) == 0 && oldest != 0 && early {
		purge = append(purge, oldest)
	}
	return purge
}

// ExpireTrash purges expired media. When space is scarce it also purges the oldest, one at a time, because
// space is freed only after the deletion.
func (w *Worker) ExpireTrash(ctx context.Context, now time.Time, c *Scarcity) error {
	all, err := w.cat.TrashNotes(ctx)
	if err != nil {
		return err
	}
	w.noteTrash(all)
	if w.cat.State().DeletionPaused() {
		c.since = time.Time{}
		return nil
	}
	reading := w.cat.Clock().Read()
	for id, t := range all {
		t.Expires = reading.Deadline(t.Removed, t.Expires)
		all[id] = t
	}
	used, deleting := w.used(), false
	if used >= scarce && len(all) > 0 {
		if deleting, err = w.deleting(ctx); err != nil {
			return err
		}
	}
	early := c.lasts(now, used, deleting)
	var errs []error
	for _, id := range c.toPurge(all, now, early) {
		m, err := w.volumes.Purge(ctx, id)
		if errors.Is(err, mediaset.ErrProtected) {
			c.protected[id] = all[id].Removed
			continue
		}
		locked := errors.Is(err, catalog.ErrLocked)
		if locked || errors.Is(err, mediaset.ErrProtectionUnknown) {
			c.unknown[id] = now.Add(protectionRetry)
		}
		if err != nil {
			if !locked && !errors.Is(err, atoll.ErrNotExist) {
				errs = append(errs, err)
			}
			continue
		}
		event := catalog.Event{Kind: "medium", Text: "deleted permanently: its time in the trash is over", Object: m.Name, MediumKind: m.Kind}
		if expires := all[id].Expires; expires.After(now) {
			event.Level, event.Text = "warn", "deleted permanently before its time in the trash was over: the cluster is nearly full"
			c.since = time.Time{} // This deletion will free space.
			w.log.Warn("medium purged from the trash early: the cluster is nearly full", "medium", id, "name", m.Name, "expires", expires, "used", used)
		} else {
			w.log.Info("medium purged from the trash", "medium", id, "name", m.Name, "expires", expires)
		}
		w.note(ctx, event)
	}
	return errors.Join(errs...)
}

// deleting reports whether the deletion of some medium is under way, so that space
// comes back by itself. Those that only wait for their clones do not count.
func (w *Worker) deleting(ctx context.Context) (bool, error) {
	list, err := w.cat.Deleting(ctx, 0, 1000)
	if err != nil {
		return false, err
	}
	for _, m := range list {
		if m.State == catalog.MediumDeleting {
			return true, nil
		}
		pins, err := w.cat.Pins(ctx, m.ID)
		if err != nil || len(pins) == 0 {
			return len(pins) == 0, err
		}
	}
	return false, nil
}

// used returns the fraction of the raw space of all nodes that is in use, 0 to 1, on a scale on which writes
// are refused at the high-water mark: small disks keep more free.
func (w *Worker) used() float64 {
	var usable, taken int64
	for _, n := range w.cat.State().Nodes {
		if n.Up && n.State != catalog.NodeRemoved {
			usable += n.Report.Total - atoll.ReservesFor(n.Report.Total).Users
			taken += n.Report.Total - n.Report.Free
		}
	}
	if usable == 0 {
		return 0
	}
	return min(atoll.HighWaterPercent/100.*float64(taken)/float64(usable), 1)
}
