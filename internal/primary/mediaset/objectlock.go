package mediaset

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
)

// RefuseObjectLock returns ErrDenied if the medium is a bucket with Object Lock. It asks the catalog, because the record
// of an open medium does not follow its rules. Only an answer that is given while the engine is closed stays true.
func (o *Handle) RefuseObjectLock(ctx context.Context) error {
	if o.medium.Info().Kind != catalog.KindFS {
		return nil
	}
	rec, err := o.set.cat.Medium(ctx, o.id)
	if err != nil {
		return err
	}
	return rec.RefuseObjectLock()
}
