package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/clock"
)

const keyClock = statePrefix + "clock"

// Clock returns this process's clock, which the catalog keeps informed of the cluster's record of time.
func (c *client) Clock() *clock.Clock { return c.clock }

// now is the time without its monotonic part, as records keep it.
func (c *client) now() time.Time { return c.clock.Now().UTC().Round(0) }

// RecordTime records the cluster's time if that is due, and returns by how much it has jumped since the last record.
// The leader calls it. It returns ErrConflict if the record has changed meanwhile.
func (c *Catalog) RecordTime(ctx context.Context) (jumped time.Duration, err error) {
	rev := c.State().clockRev // The clock has this record or a newer one.
	next, jumped, due := c.clock.Read().Record()
	if !due {
		return 0, nil
	}
	ctx, done := bound(ctx)
	defer done()
	_, err = c.putStateAt(ctx, keyClock, rev, next)
	if err != nil {
		return 0, fmt.Errorf("record the cluster's time: %w", err)
	}
	return jumped, nil
}
