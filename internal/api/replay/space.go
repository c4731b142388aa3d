package replay

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// spacePause is the time between a request's attempts on a full volume.
const spacePause = time.Second

// store is retry for a call that needs space, so that its success ends a shortage.
func (d *Device) store(ctx context.Context, call func(*link) error) error {
	err := d.retry(ctx, call)
	if err == nil && d.o.WaitForSpace {
		d.mu.Lock()
		d.mu.spaceBy = time.Time{}
		d.mu.Unlock()
	}
	return err
}

// awaitSpace pauses a request that a full volume has refused, and reports whether to repeat it.
func (d *Device) awaitSpace(ctx context.Context, cause error) bool {
	d.mu.Lock()
	begins := d.mu.spaceBy.IsZero()
	if begins {
		d.mu.spaceBy = time.Now().Add(d.o.Timeout)
	}
	waits := time.Now().Before(d.mu.spaceBy)
	d.mu.Unlock()
	if begins {
		d.o.Log.Error("requests wait for space; free some, or raise the quota", "err", cause)
	}
	return waits && retry.Sleep(ctx, spacePause) == nil
}
