package nbd

import (
	"context"

	"github.com/atollstore/atoll/internal/primary/export"
)

// requireAlone refuses a new client of an exclusive volume that has another client or an attachment. The gateway has
// stored its record, so two clients that come together cannot both miss the other.
func (f *FailoverDevice) requireAlone(ctx context.Context) error {
	fs := f.set
	if err := fs.s.nbd.AwaitGone(ctx, f.dev); err != nil {
		return err
	}
	err := export.AwaitUnused(ctx, f.Rec, func() (bool, error) {
		others, err := f.otherGateways(ctx)
		fs.mu.Lock()
		defer fs.mu.Unlock()
		return len(others) > 0 || f.users > 1, err
	})
	if err != nil {
		return err
	}
	if local := f.At.Load().local; local != nil {
		return local.RequireUnattached(ctx)
	}
	rec, err := fs.s.env.Catalog.Medium(ctx, f.Rec.ID)
	if err != nil {
		return err
	}
	return export.RequireDetached(rec)
}
