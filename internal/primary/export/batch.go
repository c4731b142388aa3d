package export

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium/volume"
)

var _ nbd.Batcher = device{}

// CanBatch implements nbd.Batcher.
func (d device) CanBatch() bool { return d.working != nil && d.TakesRuns() }

// WriteBatch implements nbd.Batcher, with the checks and counters of Write.
func (d device) WriteBatch(ctx context.Context, list []nbd.BlockWrite) (bool, error) {
	runs, bytes := make([]volume.Run, len(list)), 0
	for i, w := range list {
		runs[i] = volume.Run{Buf: w.Buf, Data: w.Buf.Bytes(), Off: w.Off}
		bytes += len(runs[i].Data)
	}
	if !d.CanBatch() {
		return false, nil
	}
	if err := d.working.quota.Reserve(ctx, int64(bytes)); err != nil {
		return false, err
	}
	if err := d.working.writers.begin(ctx); err != nil {
		return false, err
	}
	defer d.working.writers.end()
	begun := time.Now()
	done, err := d.TryWriteRuns(ctx, runs)
	if done || err != nil {
		took := time.Since(begun).Seconds()
		for _, r := range runs {
			d.working.count(ctx, len(r.Data))
			d.ops.Write.Observe(took)
		}
	}
	return done, err
}
