package mediaset

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/host"
)

// A crashed volume opens on slow disks however long that takes, but nobody waits for disks that hang.
func TestOpenOnSlowDisks(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		c, rec := s.cluster, s.create("volume", catalog.KindVolume)
		o := s.acquire(rec)
		for range 100 {
			s.want(o.Volume().Write(ctx, nil, bytes.Repeat([]byte{'a'}, 64<<10), 0, true), nil)
		}
		s.write(o, 'b')
		s.process.Die()
		o.Release()
		time.Sleep(atoll.RequestTimeout)
		s = startServer(s.t, c, "second")
		delayReads := func(d time.Duration) {
			for _, id := range c.IDs() {
				c.Disk(id).Heal()
				c.Disk(id).Inject(host.Rule{Ops: host.OpRead, Delay: d})
			}
		}

		delayReads(2 * OpenTimeout)
		began := time.Now()
		_, err := s.Acquire(ctx, rec)
		s.check(err != nil && time.Since(began) < 2*OpenTimeout, "the open has waited for disks that hang")

		delayReads(3 * time.Second)
		began = time.Now()
		o = s.acquire(rec)
		defer o.Release()
		s.check(time.Since(began) > OpenTimeout, "the disks are too fast for this test")
		s.wantLetter(o.Volume(), 'b')
	})
}
