package ingest

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// LockForImport sets or clears the import lock of a working state. Setting it ends every
// EngineHandle of it, including s.
func LockForImport(ctx context.Context, s *mediaset.EngineHandle, on bool) error {
	if !on {
		return s.Open.Medium().Update(ctx, func(rec *catalog.Medium) { settings.ImportLock.Set(rec, "") })
	}
	x, err := s.Open.Exclusive(ctx, mediaset.ExclusiveOptions{Locking: true})
	if err != nil {
		return err
	}
	return x.Commit(ctx, func(rec *catalog.Medium) { settings.ImportLock.Set(rec, s.Rec.Name) })
}
