package offsite

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A copy records the lock of its version, and a restore sets it again. This has nothing to do with the store's Object Lock.

// maxRestoredLock bounds the locks that a restore sets. Nobody has confirmed a longer one, and whoever can write to
// a plaintext store can choose the dates.
const maxRestoredLock = 366 * 24 * time.Hour

// lockedUntil returns the date of a version's lock, or zero if none holds. It leaves out postponements, so that
// another attempt at a copy has the same metadata.
func lockedUntil(v medium.Version, now time.Time) time.Time {
	if until := v.Lock().Until; until.After(now) {
		return until.UTC()
	}
	return time.Time{}
}

// originalLock returns the end of the lock of a copy's version. The marks of a later copy may know of an extension.
func originalLock(c Copy, marks []Mark) time.Time {
	until := c.Meta.LockedUntil
	for _, m := range marks {
		if m.Version == c.Version && m.LockedUntil.After(until) {
			until = m.LockedUntil
		}
	}
	return until
}

// restoreLocks locks the versions that were restored from copies as their originals were, or notes that it has not.
// It comes last, so that no lock keeps an incomplete medium from being removed. It may be repeated.
func (r *Runner) restoreLocks(ctx context.Context, j *job, rec catalog.Medium, copies []Copy, marks []Mark) error {
	st, now := r.cat.State(), r.cat.Clock().Now()
	byCopy := map[string]time.Time{}
	for _, c := range copies {
		if until := originalLock(c, marks); until.After(now) && !c.Hidden {
			byCopy[c.ID] = until
		}
	}
	if len(byCopy) == 0 || j.Temporary {
		return nil
	}
	o, err := r.opts.Media.Acquire(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()

	limit, wanted := now.Add(min(st.LongestLock(), maxRestoredLock)), map[uint64]time.Time{}
	var shortened []string // shortened has the commands that give versions their originals' dates.
	var lastToEnd uint64   // lastToEnd is the version whose original is locked until end.
	var end time.Time
	for i, v := range naming.Visible(o.State()) {
		id := v.Props[propCopy]
		if last := copies[len(copies)-1]; i == 0 && id == "" && strings.HasPrefix(v.Memo, restoreMemo(last, j.Remote)) {
			id = last.ID // A restore of a single version does not set the property.
		}
		until, locked := byCopy[id]
		if !locked {
			continue
		}
		if until.After(end) {
			lastToEnd, end = v.Number, until
		}
		if wanted[v.Number] = until; until.After(limit) {
			wanted[v.Number], shortened = limit, append(shortened, protectCommand(rec, v.Number, until))
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	what := fmt.Sprintf("%s@%d", rec.Name, lastToEnd)
	if len(wanted) > 1 {
		what += fmt.Sprintf(" and %d more", len(wanted)-1)
	}
	if !j.Locks {
		j.note("not restored: the lock of %s; set it with %q", what, protectCommand(rec, lastToEnd, end))
		return nil
	}
	if err := o.Volume().Settled(ctx); err != nil {
		return err
	}
	if err := o.Medium().Lock(ctx, wanted); err != nil {
		return fmt.Errorf("%q is restored, but not its locks: %w", rec.Name, err)
	}
	j.note("locked %s again, until %s", what, wanted[lastToEnd].UTC().Format(time.RFC3339))
	if len(shortened) > 0 { // The notes may have no space for all of the commands.
		j.note("a restore locks for at most a year, and within max-lock; that has shortened %d of the locks of %s", len(shortened), rec.Name)
	}
	for _, command := range shortened {
		j.note("the original's date is set by %q", command)
	}
	return nil
}

func protectCommand(rec catalog.Medium, number uint64, until time.Time) string {
	return fmt.Sprintf("atoll protect %s@%d --until %s", rec.Name, number, until.UTC().Format(time.RFC3339))
}
