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

// protectionRetry is the pause before another try to purge a medium that is locked, or whose versions could not be read.
const protectionRetry = 10 * time.Minute

// TrashExpiry tracks which media in the trash have expired.
type TrashExpiry struct {
	late host.Overdue[atoll.MediumID]
	// protected has the times of removal of the media that have a protected version although their notes deny it.
	protected map[atoll.MediumID]time.Time
	// unknown has the times of the next try for the media that are locked, or whose protection is unknown.
	unknown map[atoll.MediumID]time.Time
}

// toPurge returns the expired media in the trash. It passes over media that have protected versions, or may have.
func (c *TrashExpiry) toPurge(all map[atoll.MediumID]catalog.Trash, now time.Time) []atoll.MediumID {
	kept := make(map[atoll.MediumID]host.Span, len(all))
	stillProtected, stillUnknown := map[atoll.MediumID]time.Time{}, map[atoll.MediumID]time.Time{}
	for id, t := range all {
		if removed, found := c.protected[id]; t.Protected || found && removed.Equal(t.Removed) {
			stillProtected[id] = t.Removed
			continue
		}
		kept[id] = host.Span{From: t.Removed, Until: t.Expires}
		if now.Before(c.unknown[id]) {
			stillUnknown[id] = c.unknown[id]
		}
	}
	c.protected, c.unknown = stillProtected, stillUnknown
	return slices.DeleteFunc(c.late.Pick(kept, now), func(id atoll.MediumID) bool { return now.Before(c.unknown[id]) })
}

// ExpireTrash purges expired media. It takes no other, even from a full cluster: a write that is refused can be
// repeated, but a purge is final.
func (w *Worker) ExpireTrash(ctx context.Context, now time.Time, c *TrashExpiry) error {
	all, err := w.cat.TrashNotes(ctx)
	if err != nil {
		return err
	}
	w.noteTrash(all)
	if w.cat.State().DeletionPaused() {
		return nil
	}
	reading := w.cat.Clock().Read()
	for id, t := range all {
		t.Expires = reading.Deadline(t.Removed, t.Expires)
		all[id] = t
	}
	var errs []error
	for _, id := range c.toPurge(all, now) {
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
		w.log.Info("medium purged from the trash", "medium", id, "name", m.Name, "expires", all[id].Expires)
		w.note(ctx, catalog.Event{Kind: "medium", Text: "deleted permanently: its time in the trash is over", Object: m.Name, MediumKind: m.Kind})
	}
	return errors.Join(errs...)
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
