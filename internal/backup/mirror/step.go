package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// stepLimit bounds a step with its waits for other steps.
	stepLimit = 10 * time.Minute
	// parallelSteps is how many media of one mirror take a step concurrently.
	parallelSteps = 4
)

// held is the versions of snapshots that a medium has, oldest first.
type held []*atollv1.MirrorVersion

// number returns the number of a snapshot's version, or 0.
func (h held) number(snapshot string) uint64 {
	for _, v := range slices.Backward(h) {
		if v.Snapshot == snapshot {
			return v.Number
		}
	}
	return 0
}

// lacksVersions follows the snapshots in the answer to a step, if the received or else the current one is incomplete.
const lacksVersions = "incomplete"

func (h held) incomplete() bool { return len(h) > 0 && h[len(h)-1].Snapshot == lacksVersions }

func heldBy(o *mediaset.Handle) (out held) {
	for _, v := range o.State().Versions {
		if id := v.Props[ingest.PropMirrorSnapshot]; id != "" && v.Flags&medium.FlagDeleting == 0 {
			out = append(out, &atollv1.MirrorVersion{Snapshot: id, Number: v.Number, Time: timestamppb.New(v.Time)})
		}
	}
	return out
}

// step calls StepMirror for one medium of m.
func (g *Manager) step(ctx context.Context, m catalog.Mirror, q *atollv1.StepMirrorRequest) (held, error) {
	q.Name, q.Id = m.Name, m.ID
	r, err := g.StepMirror(ctx, q)
	return r.GetVersions(), err
}

// eachMedium calls fn for the index of each medium of m, a few at a time, and collects the results. A
// failure does not stop the others.
func eachMedium[T any](m catalog.Mirror, fn func(index int32) (T, error)) ([]T, error) {
	out := make([]T, len(m.Media))
	var group errgroup.Group
	group.SetLimit(parallelSteps)
	for i := range m.Media {
		group.Go(func() (err error) {
			out[i], err = fn(int32(i))
			return err
		})
	}
	return out, group.Wait()
}

// align brings all media in line with the mirror's record.
func (g *Manager) align(ctx context.Context, m catalog.Mirror) ([]held, error) {
	return eachMedium(m, func(i int32) (held, error) { return g.step(ctx, m, &atollv1.StepMirrorRequest{Index: i}) })
}

// StepMirror implements MirrorService.
func (g *Manager) StepMirror(ctx context.Context, r *atollv1.StepMirrorRequest) (*atollv1.StepMirrorResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	m, err := g.find(ctx, r.Name, r.Id)
	if err != nil {
		return nil, err
	}
	rec, err := g.member(ctx, m, int(r.Index))
	if err != nil {
		return nil, err
	}
	if out, done, err := route.Forward[atollv1.StepMirrorResponse](ctx, g.opts.Router, rec, atollv1connect.MirrorServiceStepMirrorProcedure, r); done {
		return out, err
	}
	if r.Receive != "" {
		select {
		case g.receivers <- struct{}{}:
			defer func() { <-g.receivers }()
		case <-ctx.Done():
			return nil, fmt.Errorf("wait behind other mirrors: %w: %w", ctx.Err(), atoll.ErrTimeout)
		}
	}
	release, err := g.steps.take(ctx, rec.ID)
	if err != nil {
		return nil, err
	}
	defer release()
	o, err := g.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	if err := g.stepHere(ctx, o, r); err != nil {
		return nil, naming.Named(err, rec)
	}
	have := heldBy(o)
	if incomplete(o, cmp.Or(r.Receive, m.Current().ID)) {
		have = append(have, &atollv1.MirrorVersion{Snapshot: lacksVersions})
	}
	// Other servers must be able to read the versions.
	return &atollv1.StepMirrorResponse{Versions: have}, o.Volume().Settled(ctx)
}

// stepHere runs a step at the primary. The caller holds the medium's lock in g.steps.
func (g *Manager) stepHere(ctx context.Context, o *mediaset.Handle, r *atollv1.StepMirrorRequest) error {
	have := heldBy(o) // The versions are read before the record, so that it lists all that are still wanted (MR1).
	m, err := g.find(ctx, r.Name, r.Id)
	if err != nil {
		return err
	}
	if err := keepForgotten(ctx, m, o); err != nil {
		return err
	}
	switch {
	case r.Receive != "":
		arrived := have.number(r.Receive) != 0
		if arrived {
			idle := m.Role == catalog.MirrorFollower && m.Pending == nil // MR11
			if !idle || r.Receive != m.Current().ID || !incomplete(o, r.Receive) {
				return nil
			}
		} else if err := errors.Join(requireFollower(m), requirePending(m, r.Receive)); err != nil {
			return err
		}
		if !mediaset.Mirrored(o.Medium().Info()) {
			return api.WithHint(fmt.Errorf("%s is writable, though its mirror follows: %w", naming.Called(o.Medium().Info()), atoll.ErrConflict),
				fmt.Sprintf("restored metadata have forgotten a promotion: repeat %q", "atoll mirror promote "+m.Name+" --force"))
		}
		if arrived {
			return g.afterSnapshot(ctx, m, int(r.Index), o)
		}
		err := g.receive(ctx, m, int(r.Index), o)
		if errors.Is(err, atoll.ErrNoSpace) { // The parts of versions make way for the snapshot.
			err = cmp.Or(dropPartials(ctx, o, func(p partialVersion) bool { return p.target() != r.Receive }), err)
		}
		return err
	case r.Keep != "":
		return reveal(ctx, o, m.VersionOf(m.Snapshot(r.Keep), o.ID()), r.KeepAs)
	}
	if err := g.applyRole(ctx, m, o, have); err != nil {
		return err
	}
	if err := dropPartials(ctx, o, func(p partialVersion) bool { return p.abandoned(m) }); err != nil {
		return err
	}
	copied := g.cat.State().VersionsForRemotes(o.ID())
	for _, number := range surplus(m, o.ID(), have) {
		if copied[number] && m.Role != catalog.MirrorRemoving {
			continue // A copy to a store reads the version, or the next one compares with it.
		}
		if st := o.State(); st.Find(number) == nil || st.Find(number).Flags&medium.FlagInternal == 0 {
			continue // The version was revealed, and now belongs to the medium's owner.
		}
		if err := o.DeleteProtected(ctx, number); err != nil {
			return err
		}
	}
	return nil
}

// applyRole does to a medium's working state what the mirror's role asks for. It may be repeated.
func (g *Manager) applyRole(ctx context.Context, m catalog.Mirror, o *mediaset.Handle, have held) error {
	if err := g.discardReceived(ctx, m, o, have); err != nil {
		return err
	}
	switch m.Role {
	case catalog.MirrorSource, catalog.MirrorRemoving:
		return ingest.MakeWritable(ctx, o)
	case catalog.MirrorDemoting:
		if err := ingest.MakeMirrored(ctx, o, m.Name); err != nil || have.number(m.Pending.ID) != 0 {
			return err
		}
		props := ingest.SnapshotProps(o.Medium().Info(), m.Pending.ID)
		props[propDemoted], props[propMedia] = "true", mediaList(m)
		_, err := o.Backup(ctx, volume.BackupOptions{Memo: memo(m), Protected: true, Flags: medium.FlagInternal, Props: props})
		return err
	}
	return nil
}

// surplus returns the numbers of those of a medium's versions that the record does not need. Except
// for a snapshot that was given up, there are none while the record is behind the medium, as it is
// after the catalog was restored from a backup.
func surplus(m catalog.Mirror, id atoll.MediumID, have held) (numbers []uint64) {
	current := m.Current()
	lacksCurrent := current.ID != "" && have.number(current.ID) == 0
	behind := lacksCurrent || current.ID == "" && m.Role == catalog.MirrorFollower
	for _, v := range have {
		recorded := m.VersionOf(m.Snapshot(v.Snapshot), id) == v.Number || requirePending(m, v.Snapshot) == nil
		needed := behind && v.Snapshot != m.GivenUp || recorded
		if !needed || m.Role == catalog.MirrorRemoving {
			numbers = append(numbers, v.Number)
		}
	}
	return numbers
}

// reveal makes a hidden version one that users see, under a name. It stays protected.
func reveal(ctx context.Context, o *mediaset.Handle, number uint64, name string) error {
	if err := errors.Join(catalog.ValidateVersionName(name), o.Volume().Settled(ctx)); err != nil {
		return err
	}
	return o.Medium().Edit(ctx, func(st *medium.State) error {
		v := st.Find(number)
		if v == nil || v.Flags&medium.FlagDeleting != 0 {
			return fmt.Errorf("version %d: %w", number, atoll.ErrNotExist)
		}
		if v.Flags&medium.FlagInternal != 0 {
			v.Flags, v.Name, v.Memo = v.Flags&^medium.FlagInternal, name, "before the resync "+v.Memo
		}
		return nil
	})
}
