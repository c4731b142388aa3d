package nbd

import (
	"context"

	"github.com/atollstore/atoll/internal/gateway/nbd"
)

var _ nbd.Batcher = (*FailoverDevice)(nil)

// batcher returns the device of a target if it takes batches, and otherwise nil. Changes that apply would order
// or log go one by one.
func (f *FailoverDevice) batcher(at *Target) nbd.Batcher {
	if at.primary != nil || f.remoteChanges.Load() > 0 {
		return nil
	}
	return nbd.BatcherOf(at.Device)
}

// CanBatch implements nbd.Batcher.
func (f *FailoverDevice) CanBatch() bool { return f.batcher(f.At.Load()) != nil }

// WriteBatch implements nbd.Batcher. If the volume has left this server, the writes follow it one by one.
func (f *FailoverDevice) WriteBatch(ctx context.Context, list []nbd.BlockWrite) (done bool, err error) {
	err = f.Change(ctx, func(at *Target) (err error) {
		done = false
		if b := f.batcher(at); b != nil {
			done, err = b.WriteBatch(at.bind(ctx), list)
		}
		return err
	})
	return done, err
}
