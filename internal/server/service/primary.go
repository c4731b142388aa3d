package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

func (svc *volumeService) RecoverVolume(ctx context.Context, r *atollv1.RecoverVolumeRequest) (*atollv1.Volume, error) {
	rec, err := naming.Find(ctx, svc.cat, r.Name)
	if err != nil {
		return nil, err
	}
	if n, err := svc.router.PrimaryOf(ctx, rec.ID); err != nil || n != nil {
		if err == nil {
			err = fmt.Errorf("volume %q is open on server %s and needs no recovery: %w", r.Name, n.Process.Host, atoll.ErrInvalid)
		}
		return nil, err
	}
	svc.log.Warn("volume recovery forced by an operator", "name", rec.Name, "medium", rec.ID, "by", api.CallerOf(ctx).Name)
	defer svc.media.Force(rec.ID)()
	o, err := svc.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	return svc.describer.describe(rec), nil
}

// findToMove finds the medium, and replaces the target's name in the request with its id.
func (f *finder) findToMove(ctx context.Context, name string, r *atollv1.MoveVolumeRequest) (catalog.Medium, error) {
	rec, err := naming.Find(ctx, f.cat, name)
	if err != nil {
		return rec, err
	}
	to, err := f.router.ServerNamed(ctx, r.To)
	if err != nil {
		return rec, fmt.Errorf("move %q: %w", name, err)
	}
	r.To = to.ID.String()
	return rec, nil
}

func (svc *volumeService) MoveVolume(ctx context.Context, r *atollv1.MoveVolumeRequest) (*atollv1.Volume, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) {
		successor, err := svc.router.ServerNamed(ctx, r.To)
		if err != nil {
			return nil, fmt.Errorf("move %q: %w", r.Name, err)
		}
		if successor.Duty.Leaving {
			return nil, fmt.Errorf("move %q: server %s is about to stop: %w", r.Name, successor.Host, atoll.ErrUnavailable)
		}
		if svc.cat.State().Maintenance.Has(successor.Host) {
			return nil, api.WithHint(fmt.Errorf("move %q: host %s is in maintenance: %w", r.Name, successor.Host, atoll.ErrBusy),
				fmt.Sprintf(`"atoll host resume %s" ends it`, successor.Host))
		}
		if successor.ID == svc.session().ID() { // The medium has no primary, or this server is its primary.
			svc.router.Hold(rec.ID)
			return svc.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: r.Name, Open: true})
		}
		return svc.router.MoveAndHold(ctx, rec, successor, r.Force)
	})
}
