package service

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// FinalizeUpgrade implements api.Backend.
func (b *Backend) FinalizeUpgrade(ctx context.Context, r *atollv1.FinalizeUpgradeRequest) (*atollv1.FinalizeUpgradeResponse, error) {
	u, err := b.cat.Finalize(ctx, r.DryRun)
	if len(u.Older) > 0 {
		return nil, api.WithHint(err, u.Advice())
	}
	if err != nil {
		return nil, err
	}
	if u.Due() && !r.DryRun {
		b.log.Info("format level raised; older releases can no longer be used", "level", u.To)
	}
	return &atollv1.FinalizeUpgradeResponse{PreviousLevel: int32(u.From), Level: int32(u.To)}, nil
}
