package service

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// maxRecordConflicts is how often a change of a medium's record is retried.
const maxRecordConflicts = 10

// lowerMinReplicas stores the request's minimum if that lowers the medium's. It does not open the
// medium, because opening or closing it may be what waits for replicas.
func (b *Backend) lowerMinReplicas(ctx context.Context, id atoll.MediumID, r *atollv1.SetSettingsRequest) error {
	if r.MinReplicas == nil {
		return nil
	}
	for try := 0; ; try++ {
		rec, err := b.cat.Medium(ctx, id)
		if err != nil {
			return err
		}
		changed, st := rec, b.cat.State()
		if err := b.changePolicy(&changed, r); err != nil {
			return err
		}
		if settings.MinReplicas(st, &changed) >= settings.MinReplicas(st, &rec) {
			return nil
		}
		if err := settings.Change(&rec, func(s *settings.Settings) { s.MinReplicas = int(*r.MinReplicas) }); err != nil {
			return err
		}
		if _, err := b.cat.UpdateMedium(ctx, rec); !errors.Is(err, atoll.ErrConflict) || try == maxRecordConflicts {
			return err
		}
	}
}
