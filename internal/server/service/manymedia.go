package service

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
	b     *Backend
	media []catalog.Medium
	memo  string
	props map[string]string
	group string

	// These have an element for each medium.
	versions []*atollv1.Version
	errs     []error
	epochs   []atoll.Epoch // The medium has closed unchanged in this epoch after its version. It is 0 if that is unknown.

	replaced []*atollv1.Version // Newer versions have taken the place of these.
}

// snapshotMany is SnapshotAvailable for any number of media. It records an event if the instants differ.
func (b *Backend) snapshotMany(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error) {
	s := &largeSnapshot{b: b, media: media, memo: memo, props: props, group: mediaset.NewID()}
	s.versions, s.errs, s.epochs = make([]*atollv1.Version, len(media)), make([]error, len(media)), make([]atoll.Epoch, len(media))
	changed, err := s.attempt(ctx)
	for n := 1; n < maxInstants && err == nil && len(changed) > 0; n++ {
		changed, err = s.attempt(ctx)
	}
	if err != nil {
		for i := range media {
			s.replace(i)
			s.versions[i], s.errs[i] = nil, cmp.Or(s.errs[i], err)
		}
	} else if len(changed) > 0 {
		b.note(ctx, catalog.Event{Kind: "remote", Level: "warn", Object: media[changed[0]].Name, Text: fmt.Sprintf(
			"snapshot %s split: %d of its %d media, such as this one, were opened while it was taken, and show an earlier instant than the others",
			memo, len(changed), len(media))})
	}
	s.deleteReplaced(ctx)
	return s.versions, s.errs
}

// attempt gives each medium a version or an error. It returns the media whose versions may be of another instant.
func (s *largeSnapshot) attempt(ctx context.Context) (changed []int, err error) {
	var together []int
	for range 2 { // Clients open media during the first pass, which can be long.
		open, closed, err := s.outdated(ctx)
		if err != nil {
			return nil, err
		}
		if len(closed) <= s.b.volumes.MaxVisited() {
			together = append(open, closed...)
			break
		}
		together = append(open, s.takeEach(ctx, closed)...)
	}
	slices.Sort(together)
	s.takeTogether(ctx, together)
	open, closed, err := s.outdated(ctx)
	return slices.DeleteFunc(append(open, closed...), func(i int) bool {
		_, found := slices.BinarySearch(together, i)
		return found
	}), err
}

// outdated returns the indexes of the media that have not failed, and may differ from their versions or have none.
func (s *largeSnapshot) outdated(ctx context.Context) (open, closed []int, err error) {
	ids := make([]atoll.MediumID, len(s.media))
	for i, rec := range s.media {
		ids[i] = rec.ID
	}
	heads, err := s.b.cat.HeadsOf(ctx, ids)
	if err != nil {
		return nil, nil, err
	}
	processes := s.b.cat.State().Processes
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

// takeEach makes versions of closed media, a few at a time. It returns those that have turned out to be in use.
func (s *largeSnapshot) takeEach(ctx context.Context, closed []int) (inUse []int) {
	var taking errgroup.Group
	taking.SetLimit(parallelClosed)
	for _, i := range closed {
		s.replace(i)
		taking.Go(func() error {
			s.versions[i], s.epochs[i], s.errs[i] = s.takeClosed(ctx, s.media[i])
			return nil
		})
	}
	_ = taking.Wait() // The goroutines return no errors.
	for _, i := range closed {
		if errors.Is(s.errs[i], mediaset.ErrMoved) || s.errs[i] == nil && s.epochs[i] == 0 {
			inUse, s.errs[i] = append(inUse, i), nil
		}
	}
	return inUse
}

func (s *largeSnapshot) takeClosed(ctx context.Context, rec catalog.Medium) (*atollv1.Version, atoll.Epoch, error) {
	if ctx.Err() != nil {
		return nil, 0, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, mediaset.SnapshotLimit(1))
	defer cancel()
	defer s.b.opts.Stats.Timed(rec.Kind, "backup")()
	o, err := s.b.volumes.Visit(ctx, rec)
	if err != nil {
		return nil, 0, err
	}
	made, err := backUp(ctx, []*mediaset.Handle{o}, []catalog.Medium{rec}, &atollv1.CreateVersionRequest{Memo: s.memo, Properties: s.props}, s.group, nil)
	epoch := o.ReleaseAndClose()
	if err != nil {
		return nil, 0, err
	}
	return made.Versions[0], epoch, nil
}

func (s *largeSnapshot) takeTogether(ctx context.Context, together []int) {
	var media []catalog.Medium
	for _, i := range together {
		s.replace(i)
		media = append(media, s.media[i])
	}
	props := map[string]string{}
	maps.Copy(props, s.props)
	if len(media) == 1 && len(s.media) > 1 {
		props[propGroup] = s.group
	}
	versions, errs := s.b.snapshotOpen(ctx, media, s.memo, props)
	for k, i := range together {
		s.versions[i], s.epochs[i], s.errs[i] = versions[k], 0, errs[k]
	}
}

// replace notes that a medium's version, if it has one, is no longer needed.
func (s *largeSnapshot) replace(i int) {
	if s.versions[i] != nil {
		s.replaced = append(s.replaced, s.versions[i])
	}
}

// deleteReplaced may fail. A leftover is deleted later, like the other versions with these properties.
func (s *largeSnapshot) deleteReplaced(ctx context.Context) {
	for part := range slices.Chunk(s.replaced, parallelClosed) {
		_ = s.b.unmake(ctx, slices.DeleteFunc(part, func(v *atollv1.Version) bool {
			rec, err := s.b.cat.MediumByName(ctx, v.Medium)
			return err != nil || rec.ID.String() != v.MediumId // Another medium may have taken the name.
		}))
	}
}
