package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
)

// SetLimits runs at the primary. The limits apply immediately, also to connected clients.
func (svc *namespaceService) SetLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Limits, error) {
		rec, err := svc.records.Update(ctx, rec.ID, func(m *catalog.Medium) error {
			l, err := quota.ChangeLimits(settings.Of(*m).Limits, r.Limits)
			if err == nil {
				err = errors.Join(settings.Change(m, func(s *settings.Settings) { s.Limits = l }), quota.MarkAdminLimits(m, r.Limits))
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("limit volume %q: %w", r.Name, err)
		}
		if o := svc.media.Lookup(rec.ID); o != nil {
			quota.Of(o).ApplyLimits(rec)
		}
		return cmp.Or(quota.LimitsMessage(settings.Of(rec).Limits), &atollv1.Limits{}), nil
	})
}

// SetOwnerLimits changes the limits that the owner has chosen, for frontend.Control.
func (svc *namespaceService) SetOwnerLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	rec, err := naming.FindVolume(ctx, svc.cat, r.Name)
	if err != nil {
		return nil, err
	}
	if _, err := svc.records.Update(ctx, rec.ID, func(m *catalog.Medium) error { return quota.ChangeOwnerLimits(m, r.Limits) }); err != nil {
		return nil, fmt.Errorf("limit volume %q: %w", r.Name, err)
	}
	return svc.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: r.Name}) // The primary applies the record's limits.
}

func (svc *namespaceService) SetQuota(ctx context.Context, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	return svc.records.SetQuota(ctx, r)
}
