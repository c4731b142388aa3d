package mediaset

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A file system or database is stored in a volume, and its versions are the volume's. The functions
// here freeze the engine for a snapshot, and close it for a restore.

// BackUp makes versions of several open media at one point in time. hold, if it is not nil,
// runs at that point. BackUp returns ErrUnavailable if a medium is below its minimum of replicas, or falls below it.
func BackUp(ctx context.Context, open []*Handle, opts []volume.BackupOptions, hold func(context.Context) error) (made []medium.Version, err error) {
	for _, o := range open {
		o.export.AwaitReplay(ctx)
	}
	vols := make([]*volume.Volume, len(open))
	for i, o := range open {
		vols[i] = o.volume
	}
	err = whileFrozen(ctx, open, func(ctx context.Context) (err error) {
		for i := range min(len(open), len(opts)) {
			opts[i].Time = open[i].set.cat.Clock().Now()
		}
		made, err = volume.GroupWith(ctx, vols, opts, hold)
		return err
	})
	return made, err
}

// Backup makes a version of the medium.
func (o *Handle) Backup(ctx context.Context, opts volume.BackupOptions) (medium.Version, error) {
	o.AwaitMinimum(ctx)
	made, err := BackUp(ctx, []*Handle{o}, []volume.BackupOptions{opts}, nil)
	if err != nil {
		return medium.Version{}, err
	}
	return made[0], nil
}

// Restore makes a version the medium's present state. It changes nothing if the version's file system or database does not open.
func (o *Handle) Restore(ctx context.Context, number uint64) error {
	return o.RestoreSaved(ctx, number, 0)
}

// RestoreSaved is Restore after the present state was saved as a version, which it deletes if it changes nothing.
func (o *Handle) RestoreSaved(ctx context.Context, number, saved uint64) error {
	return o.restore(ctx, nil, number, saved)
}

// restore is RestoreSaved for the holder of an Exclusive, which may be nil.
func (o *Handle) restore(ctx context.Context, by *Exclusive, number, saved uint64) error {
	i := &o.slot
	return o.restartEngine(ctx, restart{by: by, meanwhile: func(ctx context.Context) error {
		if err := o.RefuseObjectLock(ctx); err != nil {
			return err
		}
		if i.reopen == nil {
			return o.volume.Restore(ctx, number)
		}
		return restoreIf(ctx, o.volume, number, saved, func() (err error) {
			i.restored = true
			i.engine, err = i.reopen(ctx)
			return err
		})
	}})
}

// restoreIf is volume.RestoreIf. If that goes back, it deletes the version saved, unless that is 0.
func restoreIf(ctx context.Context, vol *volume.Volume, number, saved uint64, accept func() error) error {
	undone, err := vol.RestoreIf(ctx, number, accept)
	if !undone {
		return err
	}
	err = fmt.Errorf("version %d does not open, so nothing was restored: %w", number, err)
	if saved != 0 {
		err = errors.Join(err, vol.DeleteVersion(ctx, saved))
	}
	return err
}

// State is what an open volume's versions are.
func (o *Handle) State() medium.State { return o.volume.State() }

// Resolve finds a version that users see. It returns ErrNotExist with a hint if there is none.
func Resolve(o *Handle, spec medium.VersionSpec) (medium.Version, error) {
	st := o.State()
	v, err := st.Resolve(spec)
	if err != nil {
		return v, api.WithHint(fmt.Errorf("volume %q: %w", o.name, err), fmt.Sprintf("%q lists what exists", "atoll versions "+o.name))
	}
	return v, nil
}

// Summary returns what a listing shows of the medium. It also works after the volume is closed.
func (o *Handle) Summary() catalog.Summary {
	st := o.State()
	s := catalog.Summary{Mapped: o.volume.Stats().MappedBlocks * atoll.BlockSize, Release: st.Release}
	if last, err := st.Resolve(medium.VersionSpec{Last: true}); err == nil {
		s.Last = last.Number
	}
	s.Versions, s.Classes, s.Compression = len(naming.Visible(st)), o.medium.ClassSummary(), o.medium.Compression()
	return s
}

// DeleteProtected deletes a version whether it is protected or not.
func (o *Handle) DeleteProtected(ctx context.Context, number uint64) error {
	if err := o.volume.Settled(ctx); err != nil {
		return err
	}
	if st := o.State(); st.Find(number) != nil && st.Find(number).Flags&medium.FlagProtected != 0 {
		err := o.medium.Edit(ctx, func(st *medium.State) error {
			if version := st.Find(number); version != nil {
				version.Flags &^= medium.FlagProtected
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return o.volume.DeleteVersion(ctx, number)
}
