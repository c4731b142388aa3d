package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
)

// renewalPart is the fraction of a lock's length by which a renewal exceeds it, so that few periods need one.
const renewalPart = 24

// stillCurrent returns the version that makes a new one needless, or nil. A store that follows the
// schedule expects a copy in each period, so such a medium is never skipped.
func (w *Worker) stillCurrent(ctx context.Context, s dueSchedule) *atollv1.Version {
	if !settings.Of(s.medium).SkipUnchanged || len(s.remotes) > 0 {
		return nil
	}
	list, err := w.opts.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: s.medium.Name, Compare: true})
	if err != nil || !list.Unchanged || len(list.Versions) == 0 { // The snapshot reports what is wrong.
		return nil
	}
	newest := list.Versions[len(list.Versions)-1] // After a restore, the state may equal an older version.
	if newest.Number != list.CurParent || newest.MediumId != s.medium.ID.String() {
		return nil
	}
	for rule := range s.done { // Only the rules that a version was made for keep it.
		if !slices.Contains(strings.Split(newest.Properties[medium.PropMadeBy], ","), rule) {
			return nil
		}
	}
	return newest
}

// skip ends a period without a new version. The lock of the current one is renewed, as a new one would have been locked.
func (w *Worker) skip(ctx context.Context, s dueSchedule, current *atollv1.Version, now time.Time) error {
	length := settings.Of(s.medium).ScheduleLock
	if err := w.lock(ctx, s.Medium, current, now, length, length/renewalPart); err != nil {
		return err
	}
	spec, err := w.noteDone(ctx, s)
	if err != nil || spec != s.Spec {
		return err
	}
	return w.thin(ctx, s.medium, s.rules, now) // Locks have ended meanwhile.
}

// lock makes sure that a version is locked for a length of time, which may be 0. If it has to extend the lock, it adds
// extra. The cluster's cap shortens both, because it may have been lowered since the schedule was set.
func (w *Worker) lock(ctx context.Context, id atoll.MediumID, v *atollv1.Version, now time.Time, length, extra time.Duration) error {
	st := w.cat.State()
	if length == 0 || !v.LockedUntil.AsTime().Before(now.Add(min(length, st.LongestLock()))) {
		return nil
	}
	rec, err := w.cat.Medium(ctx, id) // It may have been renamed since the snapshot.
	if err != nil {
		return err
	}
	if rec.State != catalog.MediumLive {
		return fmt.Errorf("lock version %d of %q: %w", v.Number, rec.Name, atoll.ErrNotExist)
	}
	until := w.cat.Clock().Now().Add(min(length+extra, st.LongestLock()))
	_, err = w.opts.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{
		Name: fmt.Sprintf("%s@%d", rec.Name, v.Number), MediumId: id.String(), LockUntil: timestamppb.New(until),
	})
	return err
}
