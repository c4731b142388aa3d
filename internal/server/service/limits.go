package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// setLimitsHere is SetLimits at the primary. The limits apply immediately, also to connected clients.
func (b *Backend) setLimitsHere(ctx context.Context, rec catalog.Medium, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	rec, err := b.update(ctx, rec.ID, func(m *catalog.Medium) error {
		l, err := quota.ChangeLimits(settings.Of(*m).Limits, r.Limits)
		if err == nil {
			err = errors.Join(settings.Change(m, func(s *settings.Settings) { s.Limits = l }), quota.MarkAdminLimits(m, r.Limits))
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("limit volume %q: %w", r.Name, err)
	}
	if o := b.volumes.Lookup(rec.ID); o != nil {
		quota.Of(o).ApplyLimits(rec)
	}
	return cmp.Or(quota.LimitsMessage(settings.Of(rec).Limits), &atollv1.Limits{}), nil
}

// SetOwnerLimits implements curve.Backend.
func (b *Backend) SetOwnerLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	rec, err := naming.FindVolume(ctx, b.cat, r.Name)
	if err != nil {
		return nil, err
	}
	if _, err := b.update(ctx, rec.ID, func(m *catalog.Medium) error { return quota.ChangeOwnerLimits(m, r.Limits) }); err != nil {
		return nil, fmt.Errorf("limit volume %q: %w", r.Name, err)
	}
	return b.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: r.Name}) // The primary applies the record's limits.
}

// setQuotaHere is SetQuota at the primary.
func (b *Backend) setQuotaHere(ctx context.Context, rec catalog.Medium, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	rec, err := b.update(ctx, rec.ID, func(m *catalog.Medium) error {
		return settings.Change(m, func(s *settings.Settings) { s.Quota = r.Bytes })
	})
	if err != nil {
		return nil, fmt.Errorf("set the quota of %q: %w", r.Name, err)
	}
	out := &atollv1.Quota{Bytes: settings.Of(rec).Quota}
	open, err := b.volumes.IfOpen(rec.ID, func(o *mediaset.Handle) (err error) {
		if err = o.Volume().Checkpoint(ctx); err == nil {
			out.UsedBytes, err = quota.Of(o).Recount(ctx)
		}
		return err
	})
	if open {
		return out, err
	}
	all, err := b.cat.Usages(ctx, rec.Owner)
	out.UsedBytes = all[rec.ID]
	return out, err
}

func (b *Backend) setUserQuota(ctx context.Context, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	for range maxTries {
		u, err := b.cat.User(ctx, r.User)
		if err != nil {
			return nil, err
		}
		u.Quota = r.Bytes
		if u, err = b.cat.UpdateUser(ctx, u); errors.Is(err, atoll.ErrConflict) || errors.Is(err, atoll.ErrExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("set the quota of user %q: %w", r.User, err)
		}
		used, err := b.used(ctx, u)
		return &atollv1.Quota{Bytes: u.Quota, UsedBytes: used}, err
	}
	return nil, fmt.Errorf("set the quota of user %q: %w", r.User, atoll.ErrConflict)
}

// used returns the space that all media of a user take.
func (b *Backend) used(ctx context.Context, u catalog.User) (sum int64, err error) {
	all, err := b.cat.Usages(ctx, u.Name)
	for _, n := range all {
		sum += n
	}
	return sum, err
}
