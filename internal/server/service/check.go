package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Checker checks and repairs the media of this server.
type Checker struct {
	cat        *catalog.Catalog
	media      *mediaset.Set
	monitor    *health.Monitor
	background *qos.Background
	log        *slog.Logger
}

func (f *finder) findToCheck(ctx context.Context, name string, r *atollv1.CheckVolumeRequest) (catalog.Medium, error) {
	if r.Id == "" {
		return naming.Find(ctx, f.cat, name)
	}
	id, err := atoll.ParseMediumID(r.Id)
	if err != nil {
		return catalog.Medium{}, err
	}
	return gone(ctx, f.cat, id)
}

// CheckVolume runs at the primary. With readAll every copy of every segment
// is read on its node and mended first; what could not be is in the answer, as
// is all that does not fit. An error means that the check could not be made.
func (svc *volumeService) CheckVolume(ctx context.Context, r *atollv1.CheckVolumeRequest) (*atollv1.CheckVolumeResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (out *atollv1.CheckVolumeResponse, err error) {
		if r.Id != "" {
			return svc.checker.checkGone(ctx, rec, r)
		}
		return svc.checker.Check(ctx, rec, r.ReadAll)
	})
}

// checkGone checks a medium without a name. A check of one that is restored or
// purged meanwhile ends with ErrNotExist.
func (ch *Checker) checkGone(ctx context.Context, rec catalog.Medium, r *atollv1.CheckVolumeRequest) (out *atollv1.CheckVolumeResponse, err error) {
	id, state := rec.ID, rec.State
	verr := ch.media.Borrow(ctx, rec, api.Unbounded, func(ctx context.Context, o *mediaset.Handle) error {
		out, err = ch.checkOpen(ctx, o, r.ReadAll)
		return err
	})
	if now, err := gone(ctx, ch.cat, id); err != nil || now.State != state {
		return nil, errors.Join(err, fmt.Errorf("medium %v was restored or purged while it was checked: %w", id, atoll.ErrNotExist))
	}
	return out, verr
}

// gone returns a medium that was removed: in the trash, or needed by clones.
func gone(ctx context.Context, cat *catalog.Catalog, id atoll.MediumID) (catalog.Medium, error) {
	m, err := cat.Medium(ctx, id)
	if err == nil && m.State != catalog.MediumTrashed && m.State != catalog.MediumDetached {
		err = fmt.Errorf("medium %v is %s: %w", id, m.State, atoll.ErrNotExist)
	}
	return m, err
}

// Check does what CheckVolume wants of a medium that is this server's.
func (ch *Checker) Check(ctx context.Context, rec catalog.Medium, readAll bool) (*atollv1.CheckVolumeResponse, error) {
	o, err := ch.media.AcquireTransient(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	return ch.checkOpen(ctx, o, readAll)
}

func (ch *Checker) checkOpen(ctx context.Context, o *mediaset.Handle, readAll bool) (*atollv1.CheckVolumeResponse, error) {
	out := &atollv1.CheckVolumeResponse{}
	before := o.Volume().Stats().BlocksRead
	for _, step := range ch.checkSteps(o, readAll, out) {
		for _, err := range split(step(ctx)) {
			if err := finding(out, err); err != nil {
				return nil, err
			}
		}
		if ctx.Err() != nil {
			return nil, ch.keepFindings(ctx, o, out)
		}
		for _, problem := range out.Problems {
			progress.From(ctx).Found(problem)
		}
	}
	st := o.Volume().Stats()
	out.Blocks, out.BytesRead = st.MappedBlocks, (st.BlocksRead-before)*atoll.BlockSize
	if err := ch.monitor.RecordCheck(ctx, o.Medium().Info(), readAll, out); err != nil {
		ch.log.Warn("result of a check not recorded; status does not show it", "medium", o.ID(), "err", err)
	}
	if loss, lost := controller.LossOf(ch.cat.State(), o.ID()); lost && len(out.Unchecked) > 0 { // No later check can read more.
		out.Problems = append(out.Problems, loss.Text)
	}
	return out, nil
}

// segmentCheckBytes is the memory that a medium's check needs for the lists of one segment and its replicas.
const segmentCheckBytes = 768

// checkSteps returns the parts of a check. Each claims its own memory, so none waits while it holds some.
func (ch *Checker) checkSteps(o *mediaset.Handle, readAll bool, out *atollv1.CheckVolumeResponse) []func(context.Context) error {
	withLists := func(step func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			claim, err := o.Volume().ClaimForCheck(ctx, int64(o.Medium().Stats().Segments)*segmentCheckBytes)
			if err != nil {
				return err
			}
			defer claim.Release()
			return step(ctx)
		}
	}
	if !readAll {
		return []func(context.Context) error{o.Volume().Check, withLists(o.Medium().Check), o.Slot().Check}
	}
	repair := func(pass func(context.Context) (stream.Mended, []error)) func(context.Context) error {
		return withLists(func(ctx context.Context) error {
			if len(out.Problems)+len(out.Unchecked) > 0 { // The check has failed, and need not read the damage again.
				return nil
			}
			sum, bad := pass(qos.WithPacer(ctx, ch.background))
			out.CheckedBytes += sum.Checked * atoll.BlockSize
			out.DamagedBytes += sum.Damaged * atoll.BlockSize
			out.RepairedBytes += sum.Repaired * atoll.BlockSize
			return errors.Join(bad...)
		})
	}
	m := o.Medium()
	return []func(context.Context) error{repair(m.Mend), o.Volume().Verify, repair(m.RepairMarked), withLists(m.CheckAfterRepair), o.Slot().Check}
}

// keepFindings records what an interrupted check has found, and returns its error. It records it as a check that has not
// read everything, which neither clears a defect nor calls one beyond repair.
func (ch *Checker) keepFindings(ctx context.Context, o *mediaset.Handle, out *atollv1.CheckVolumeResponse) error {
	own, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
	defer cancel()
	return errors.Join(fmt.Errorf("check %q: %w", o.Name(), ctx.Err()), ch.monitor.RecordCheck(own, o.Medium().Info(), false, out))
}

// maxFindings bounds the lists of an answer.
const maxFindings = 100

// finding sorts an error of a check into the answer, or returns it if it means
// that the check itself failed.
func finding(out *atollv1.CheckVolumeResponse, err error) error {
	add := func(list []string) []string {
		if len(list) < maxFindings && !slices.Contains(list, err.Error()) {
			list = append(list, err.Error())
		}
		return list
	}
	switch {
	case errors.Is(err, atoll.ErrFenced), errors.Is(err, atoll.ErrClosed):
		return err
	case errors.Is(err, atoll.ErrCorrupt):
		out.Problems = add(out.Problems)
	default: // a node that is down, paused or elsewhere
		out.Unchecked = add(out.Unchecked)
	}
	return nil
}

// split takes apart what errors.Join put together, below any prefix.
func split(err error) []error {
	if err == nil {
		return nil
	}
	for e := err; e != nil && strings.Contains(e.Error(), "\n"); e = errors.Unwrap(e) {
		if list, ok := e.(interface{ Unwrap() []error }); ok {
			var out []error
			for _, e := range list.Unwrap() {
				out = append(out, split(e)...)
			}
			return out
		}
	}
	return []error{err}
}
