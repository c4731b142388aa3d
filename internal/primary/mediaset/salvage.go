package mediaset

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// damagedError says that the current state of a live medium cannot be opened for damage. It hides
// the ErrNotExist of a missing segment, which clients would take for that of the medium.
type damagedError struct{ text string }

// Error implements error.
func (e damagedError) Error() string { return e.text }

// Unwrap returns atoll.ErrCorrupt.
func (damagedError) Unwrap() error { return atoll.ErrCorrupt }

// explainDamage turns the error of an open into a damagedError if it is one.
func (v *Set) explainDamage(ctx context.Context, rec catalog.Medium, err error) error {
	if !medium.Damaged(err) || errors.Is(err, crypt.ErrKey) || rec.State != catalog.MediumLive {
		return err
	}
	if now, lookup := v.cat.Medium(ctx, rec.ID); lookup != nil || now.State != catalog.MediumLive {
		return err
	}
	return api.WithHint(damagedError{"it is damaged: " + err.Error()}, salvageHint(rec.Name))
}

func salvageHint(name string) string {
	return fmt.Sprintf("restore or clone a version (%q), or see what %q would keep", "atoll versions "+name, "atoll volume recover "+name+" --salvage --dry-run")
}

// Unopenable reports whether an error of Acquire says that the current state is damaged or in doubt. The
// medium's versions may be intact.
func Unopenable(err error) bool {
	return errors.As(err, new(damagedError)) || errors.As(err, new(*stream.DoubtError))
}

// keepClosed makes Acquire wait until resume is called. It returns ErrBusy if the medium is open.
func (v *Set) keepClosed(ctx context.Context, rec catalog.Medium) (resume func(), err error) {
	resume = v.DelayOpening(rec.ID)
	v.mu.Lock()
	o := v.mu.open[rec.ID]
	v.mu.Unlock()
	if o == nil {
		return resume, nil
	}
	select {
	case <-o.ready:
		if o.err != nil {
			return resume, nil
		}
		err = fmt.Errorf("%s has opened meanwhile; repeat the command: %w", naming.Called(rec), atoll.ErrBusy)
	case <-ctx.Done():
		err = fmt.Errorf("wait for an attempt to open %s: %w", naming.Called(rec), atoll.ErrTimeout)
	}
	resume()
	return nil, err
}

// Salvage gives up what keeps the pages of an Unopenable medium closed, or with dryRun only finds out what that is.
func (v *Set) Salvage(ctx context.Context, rec catalog.Medium, dryRun bool) (medium.Loss, error) {
	resume, err := v.keepClosed(ctx, rec)
	if err != nil {
		return medium.Loss{}, err
	}
	defer resume()
	opts := v.MediumOptions()
	opts.Salvage = medium.SalvageManifest
	if dryRun {
		loss, err := medium.Assess(ctx, opts, rec.ID)
		return loss, v.explainUnverified(rec, err)
	}
	loss, err := v.salvage(ctx, opts, rec)
	return loss, v.explainUnverified(rec, err)
}

// salvage repeats volume.Salvage until that is done. This server then remains the primary for its next open.
func (v *Set) salvage(ctx context.Context, opts medium.Options, rec catalog.Medium) (loss medium.Loss, err error) {
	for done, skipLog := false, false; !done; {
		err = v.withMedium(ctx, opts, rec, func(m *medium.Medium) (err error) {
			done, err = volume.Salvage(ctx, m, v.VolumeOptions(rec.ID), skipLog)
			now := m.Loss()
			loss.Clones = max(loss.Clones, now.Clones)
			loss.FellBack, loss.Truncated = loss.FellBack || now.FellBack, now.Truncated
			loss.LogBytes, loss.DataBytes = now.LogBytes, max(loss.DataBytes, now.DataBytes)
			if medium.Damaged(err) && !skipLog { // The log changes a part of the map that is lost.
				done, skipLog, err = false, true, nil
			}
			return err
		})
		if err != nil {
			return loss, err
		}
	}
	return loss, nil
}

// withMedium opens a medium for fn, which changes its pages behind the clients' backs. No other server
// can open it after a success, until this one has released it.
func (v *Set) withMedium(ctx context.Context, opts medium.Options, rec catalog.Medium, fn func(*medium.Medium) error) error {
	opts.MinReplicas = settings.MinReplicas
	m, err := medium.Open(ctx, opts, rec.ID)
	if err != nil {
		return err
	}
	defer v.unreleased.Store(rec.ID, m.Epoch())
	m.Doubt()
	if err = m.SetSoleWriter(ctx, atoll.UUID{}); err == nil { // No client may replay its writes into another state.
		err = fn(m)
	}
	return errors.Join(err, m.HandOver(v.closing, v.session().ID()))
}

// Restored is the outcome of RestoreUnopenable.
type Restored struct {
	State medium.State
	Saved medium.Version // Its number is 0 if none was asked for.
	Loss  medium.Loss    // The saved version lacks this.
}

// RestoreUnopenable restores a version of an Unopenable medium. Unless save is nil, it first makes a
// version of what is left of the current state.
func (v *Set) RestoreUnopenable(ctx context.Context, rec catalog.Medium, number uint64, save *volume.BackupOptions) (out Restored, err error) {
	resume, err := v.keepClosed(ctx, rec)
	if err != nil {
		return out, err
	}
	defer resume()
	opts := v.MediumOptions()
	opts.Salvage, opts.Force = medium.SalvageLog, save == nil
	if out.Loss, err = v.salvage(ctx, opts, rec); err != nil {
		return out, v.explainUnverified(rec, err)
	}
	err = v.withMedium(ctx, v.MediumOptions(), rec, func(m *medium.Medium) error {
		vol, err := volume.Open(ctx, volume.OnMedium(m), v.VolumeOptions(rec.ID))
		if err != nil {
			return err
		}
		if save != nil {
			out.Saved, err = vol.Backup(ctx, *save)
		}
		if err == nil {
			err = restoreIf(ctx, vol, number, out.Saved.Number, func() error { return v.tryEngine(ctx, vol, m) })
		}
		if err == nil && settings.Staging.Of(m.Info()) != "" { // The next open must not roll back an import over the restore.
			err = m.Update(ctx, func(rec *catalog.Medium) { settings.Staging.Set(rec, "") })
		}
		out.State = vol.State()
		return errors.Join(err, vol.Close(ctx))
	})
	return out, err
}

// tryEngine opens and closes the file system or database in a volume, if there is one.
func (v *Set) tryEngine(ctx context.Context, vol *volume.Volume, m *medium.Medium) error {
	if m.Info().Kind == catalog.KindVolume {
		return nil
	}
	engine, err := v.openEngine(ctx, vol, m.Info(), &EngineSlot{epoch: m.Epoch(), restored: true})
	if err != nil {
		return err
	}
	return engine.Close(ctx)
}
