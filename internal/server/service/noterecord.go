package service

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// noteRecordTimeout bounds how long a call waits for noteRecord.
const noteRecordTimeout = 3 * time.Second

// noteRecord repeats a closed medium's record in its log, so that metadata from an earlier backup learn of the
// change. If that fails, the medium's next write does it.
func (b *Backend) noteRecord(ctx context.Context, rec catalog.Medium) {
	ctx, cancel := context.WithTimeout(ctx, noteRecordTimeout)
	defer cancel()
	err := b.volumes.Borrow(ctx, rec, noteRecordTimeout, func(ctx context.Context, o *mediaset.Handle) error {
		if !o.Medium().BelowMinimum() {
			o.Medium().NoteRecord(ctx)
		}
		return nil
	})
	if err != nil {
		b.log.Debug("record not repeated in the log", "medium", rec.ID, "err", err)
	}
}
