package volume

import (
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
)

// Repack asks for the filled space at any time, also while a coded segment is open, which belongs to no lane.
func TestFilledWhileShardsAreWritten(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		const pages = 160
		r.create(catalog.KindVolume, twoPlusOne)
		r.write(0, pages, shrinksByHalf)
		var asked atomic.Int32
		m := r.m
		for _, id := range r.IDs() {
			r.Disk(id).OnSync(func(hosttest.SyncPoint) {
				if m.Filled() > 0 {
					asked.Add(1)
				}
			})
		}
		r.setCompress(true)
		r.wantCompressed(r.sealAndCompact(), pages, 0.5, 0.65)
		if asked.Load() == 0 {
			t.Error("no sync saw filled space")
		}
	})
}
