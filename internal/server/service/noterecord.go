package service

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// noteRecordTimeout bounds how long a call waits for noteRecord.
const noteRecordTimeout = 3 * time.Second

// noteRecord repeats a closed medium's record in its log, so that metadata from an earlier backup learn of the
// change. If that fails, it is retried.
func (b *Backend) noteRecord(ctx context.Context, rec catalog.Medium) {
	ctx, cancel := context.WithTimeout(ctx, noteRecordTimeout)
	defer cancel()
	err := b.volumes.Borrow(ctx, rec, noteRecordTimeout, noteNow)
	b.retryLogging(rec.ID, err)
}

// noteNow repeats a medium's record in its log, unless that would wait for its minimum of replicas.
func noteNow(ctx context.Context, o *mediaset.Handle) error {
	if o.Medium().BelowMinimum() {
		return fmt.Errorf("log the record of %q: it is below its minimum of replicas: %w", o.Name(), atoll.ErrUnavailable)
	}
	return o.Medium().NoteRecord(ctx)
}
