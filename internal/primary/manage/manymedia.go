package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// parallelClosed is how many closed media take their versions concurrently.
	parallelClosed = 4
	// maxInstants is how often a snapshot pauses the media in use before it accepts that others have changed.
	maxInstants = 3
)

// largeSnapshot makes versions of more media than should be open at once. Each closed medium takes its version alone
// and closes again. Then the media in use take theirs together. All versions show that last instant if the heads of
// the closed media still have their epochs afterwards, because a medium cannot change without being opened.
type largeSnapshot struct {
	vs    *Versions
	media []catalog.Medium
	memo  string
	props map[string]string
	group string

	// These have an element for each medium.
	versions []*atollv1.Version
	errs     []error
	epochs   []atoll.Epoch // The medium has closed unchanged in this epoch after its version. It is 0 if that is unknown.

	replaced []*atollv1.Version // Newer versions have taken the place of these.
	apart    []int              // These media were in use at the last attempt, and could not pause together.
}

// snapshotMany is SnapshotAvailable for any number of media. It records an event if the instants differ. Calls take
// turns, since each would open the media of the others.
func (vs *Versions) snapshotMany(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error) {
	s := &largeSnapshot{vs: vs, media: media, memo: memo, props: map[string]string{}, group: mediaset.NewID()}
	s.versions, s.errs, s.epochs = make([]*atollv1.Version, len(media)), make([]error, len(media)), make([]atoll.Epoch, len(media))
	maps.Copy(s.props, props)
	s.props[propGroup] = s.group // Versions that are taken together get another group.
	vs.largeCalls.Add(1)
	defer vs.largeCalls.Add(-1)
	if err := vs.lockLarge(ctx, props); err != nil {
		return s.versions, slices.Repeat([]error{fmt.Errorf("wait for another snapshot of many media: %w", err)}, len(media))
	}
	defer vs.largeLock.Release(1)
	changed, err := s.attempt(ctx)
	for n := 1; n < maxInstants && err == nil && len(changed) > 0; n++ {
		changed, err = s.attempt(ctx)
	}
	if err == nil { // A medium that has closed just before the last instant may have no version yet.
		s.takeEach(ctx, slices.DeleteFunc(slices.Clone(changed), func(i int) bool { return s.versions[i] != nil }))
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		for i := range media {
			s.replace(i)
			s.errs[i] = cmp.Or(s.errs[i], err)
		}
	} else {
		changed = slices.DeleteFunc(changed, func(i int) bool { return s.versions[i] == nil })
		for _, i := range changed {
			s.versions[i].Group = "" // As in a small snapshot, they must not pass for one instant.
		}
		if len(changed) > 0 && len(s.apart) == 0 {
			vs.note(ctx, catalog.Event{Kind: "remote", Level: "warn", Object: media[changed[0]].Name, Text: fmt.Sprintf(
				"snapshot %s split: %d of its %d media, such as this one, were in use while it was taken, and show another instant than the others",
				memo, len(changed), len(media))})
		}
	}
	vs.unmakeMany(ctx, s.replaced)
	return s.versions, s.errs
}

// lockLarge waits for other large snapshots. A schedule fails instead and is retried, because all schedules run in turn.
func (vs *Versions) lockLarge(ctx context.Context, props map[string]string) error {
	if props[medium.PropMadeBy] == "" {
		return vs.largeLock.Acquire(ctx, 1)
	}
	if !vs.largeLock.TryAcquire(1) {
		return atoll.ErrBusy
	}
	return nil
}

// TakesLargeSnapshot reports whether this server is taking a snapshot of more media than it keeps open.
func (vs *Versions) TakesLargeSnapshot() bool { return vs.largeCalls.Load() > 0 }

// attempt takes versions for one instant. It returns the media that have none yet, or perhaps one of another instant.
func (s *largeSnapshot) attempt(ctx context.Context) (changed []int, err error) {
	together, closed, err := s.outdated(ctx)
	// Clients open and close media during the first pass, which can be long.
	for pass := 0; pass < 2 && err == nil && len(closed) > s.vs.media.MaxTransient(); pass++ {
		s.takeEach(ctx, closed)
		together, closed, err = s.outdated(ctx)
	}
	if err != nil {
		return nil, err
	}
	if len(closed) <= s.vs.media.MaxTransient() {
		together = append(together, closed...)
	}
	slices.Sort(together)
	s.apart = s.takeTogether(ctx, together)
	open, closed, err := s.outdated(ctx)
	return slices.Concat(s.apart, slices.DeleteFunc(append(open, closed...), func(i int) bool {
		_, found := slices.BinarySearch(together, i)
		return found
	})), err
}

// outdated returns the indexes of the media that have not failed, and may differ from their versions or have none.
func (s *largeSnapshot) outdated(ctx context.Context) (open, closed []int, err error) {
	ids := make([]atoll.MediumID, len(s.media))
	for i, rec := range s.media {
		ids[i] = rec.ID
	}
	heads, err := s.vs.cat.HeadsOf(ctx, ids)
	if err != nil {
		return nil, nil, err
	}
	processes := s.vs.cat.State().Processes
	for i, id := range ids {
		_, hasPrimary := processes[heads[id].Process]
		switch {
		case s.errs[i] != nil:
		case hasPrimary:
			open = append(open, i)
		case s.epochs[i] == 0 || s.epochs[i] != heads[id].Epoch:
			closed = append(closed, i)
		}
	}
	return open, closed, nil
}

// takeEach gives closed media a version or an error, a few at a time.
func (s *largeSnapshot) takeEach(ctx context.Context, closed []int) {
	var taking errgroup.Group
	taking.SetLimit(parallelClosed)
	for _, i := range closed {
		s.replace(i)
		taking.Go(func() error {
			s.versions[i], s.epochs[i], s.errs[i] = s.takeClosed(ctx, s.media[i])
			if errors.Is(s.errs[i], mediaset.ErrMoved) { // Another server has opened the medium.
				versions, errs := s.vs.snapshotOpen(ctx, s.media[i:i+1], s.memo, s.props)
				s.versions[i], s.errs[i] = versions[0], errs[0]
			}
			return nil
		})
	}
	_ = taking.Wait() // The goroutines return no errors.
}

func (s *largeSnapshot) takeClosed(ctx context.Context, rec catalog.Medium) (*atollv1.Version, atoll.Epoch, error) {
	if ctx.Err() != nil {
		return nil, 0, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, mediaset.SnapshotLimit(1))
	defer cancel()
	defer s.vs.stats.Timed(rec.Kind, "backup")()
	o, err := s.vs.media.AcquireTransient(ctx, rec)
	if err != nil {
		return nil, 0, err
	}
	made, err := s.vs.backUp(ctx, []*mediaset.Handle{o}, []catalog.Medium{rec}, &atollv1.CreateVersionRequest{Memo: s.memo, Properties: s.props}, s.group, nil)
	epoch := o.ReleaseAndClose()
	if err != nil {
		return nil, 0, err
	}
	return made.Versions[0], epoch, nil
}

// takeTogether gives media a version or an error. It returns those that have versions, if their instants differ.
func (s *largeSnapshot) takeTogether(ctx context.Context, together []int) (apart []int) {
	var media []catalog.Medium
	for _, i := range together {
		s.replace(i)
		media = append(media, s.media[i])
	}
	versions, errs := s.vs.snapshotOpen(ctx, media, s.memo, s.props)
	for k, i := range together {
		s.versions[i], s.epochs[i], s.errs[i] = versions[k], 0, errs[k]
		if versions[k].GetGroup() == s.group {
			apart = append(apart, i)
		}
	}
	if len(apart) < 2 {
		return nil
	}
	return apart
}

// replace notes that a medium's version, if it has one, is no longer needed.
func (s *largeSnapshot) replace(i int) {
	if s.versions[i] != nil {
		s.replaced, s.versions[i] = append(s.replaced, s.versions[i]), nil
	}
}

// unmakeMany deletes versions of any number of media, also after ctx has ended, until the server stops. It ignores nil
// versions. A leftover is deleted later, like the other versions with these properties.
func (vs *Versions) unmakeMany(ctx context.Context, versions []*atollv1.Version) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), mediaset.SnapshotLimit(len(versions)))
	defer cancel()
	go func() {
		select {
		case <-vs.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	for part := range slices.Chunk(versions, parallelClosed) {
		_ = vs.unmake(ctx, slices.DeleteFunc(part, func(v *atollv1.Version) bool {
			if v == nil || ctx.Err() != nil {
				return true
			}
			rec, err := vs.cat.MediumByName(ctx, v.Medium)
			return err != nil || rec.ID.String() != v.MediumId // Another medium may have taken the name.
		}))
	}
}
