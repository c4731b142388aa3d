package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// RecoverVolume implements api.Backend.
func (b *Backend) RecoverVolume(ctx context.Context, r *atollv1.RecoverVolumeRequest) (*atollv1.Volume, error) {
	rec, err := naming.Find(ctx, b.cat, r.Name)
	if err != nil {
		return nil, err
	}
	if n, err := b.router.OwnerOf(ctx, rec.ID); err != nil || n != nil {
		if err == nil {
			err = fmt.Errorf("volume %q is open on server %s and needs no recovery: %w", r.Name, n.Process.Host, atoll.ErrInvalid)
		}
		return nil, err
	}
	b.log.Warn("volume recovery forced by an operator", "name", rec.Name, "medium", rec.ID, "by", api.CallerOf(ctx).Name)
	defer b.volumes.Force(rec.ID)()
	o, err := b.volumes.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	return b.describe(rec), nil
}

// findToMove finds the medium, and replaces the target's name in the request with its id.
func (b *Backend) findToMove(ctx context.Context, name string, r *atollv1.MoveVolumeRequest) (catalog.Medium, error) {
	rec, err := naming.Find(ctx, b.cat, name)
	if err != nil {
		return rec, err
	}
	to, err := b.router.ServerNamed(ctx, r.To)
	if err != nil {
		return rec, fmt.Errorf("move %q: %w", name, err)
	}
	r.To = to.ID.String()
	return rec, nil
}

// moveVolumeHere is MoveVolume at the primary.
func (b *Backend) moveVolumeHere(ctx context.Context, rec catalog.Medium, r *atollv1.MoveVolumeRequest) (*atollv1.Volume, error) {
	successor, err := b.router.ServerNamed(ctx, r.To)
	if err != nil {
		return nil, fmt.Errorf("move %q: %w", r.Name, err)
	}
	if successor.Duty.Leaving {
		return nil, fmt.Errorf("move %q: server %s is about to stop: %w", r.Name, successor.Host, atoll.ErrUnavailable)
	}
	if b.cat.State().Maintenance.Has(successor.Host) {
		return nil, api.WithHint(fmt.Errorf("move %q: host %s is in maintenance: %w", r.Name, successor.Host, atoll.ErrBusy),
			fmt.Sprintf(`"atoll host resume %s" ends it`, successor.Host))
	}
	if successor.ID == b.session().ID() { // The medium has no primary, or this server is its primary.
		b.router.Hold(rec.ID)
		return b.Volume(ctx, r.Name, true)
	}
	return b.router.MoveAndHold(ctx, rec, successor, r.Force)
}
