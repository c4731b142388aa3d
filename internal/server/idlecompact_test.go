package server

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// The leader compacts a closed medium once, and keeps a manifest for salvage.
func TestClosedMediaAreCompactedWhileIdle(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		dev := open(t, r.Server, "disk")
		for _, n := range []int{512 << 10, 160 << 10} {
			for off := int64(0); off < 12<<20; off += 512 << 10 {
				put(t, dev, off, n, 'a')
			}
		}
		export.Release(dev)
		closed := r.close("disk")
		time.Sleep(2*volume.IdlePeriod + time.Minute)
		h, err := r.cat.Head(t.Context(), closed.Medium)
		noError(t, err)
		if h.Epoch != closed.Epoch+1 || r.volumes.Has(closed.Medium) {
			t.Errorf("the medium was opened %d times, or is still open", h.Epoch-closed.Epoch)
		}
		r.whileStopped(func() { r.remove(h.Manifest.Seg) })
		r.mustFallBack("disk")
		o, release := clienttest.Hold(t, r.Server, "disk")
		defer release()
		noError(t, o.Volume().Verify(t.Context()))
		time.Sleep(5 * time.Second) // The earlier manifest lists the compacted segments as yet to be removed.
		if s := o.Medium().Stats(); s.Live < 12<<20 || float64(s.Dead) > volume.GarbageShare*float64(s.Stored) {
			t.Errorf("%d bytes are live and %d dead", s.Live, s.Dead)
		}
	})
}
