package mediaset

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// After a crash, a medium opens although no replica has space for a footer. The replicas are sealed later.
func TestRecoveryOnFullDisks(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		c, rec := s.cluster, s.create("volume", catalog.KindVolume)
		o := s.acquire(rec)
		s.write(o, 'a')
		s.process.Die()
		o.Release()
		for _, id := range c.IDs() {
			c.Kill(id)
			c.Restart(id)
			total, free, err := c.Disk(id).Space()
			s.want(err, nil)
			c.Disk(id).SetSize(total - free)
		}
		time.Sleep(atoll.RequestTimeout)

		s = startServer(s.t, c, "second")
		o = s.acquire(rec)
		defer o.Release()
		s.wantLetter(o.Volume(), 'a')
		s.check(o.Medium().Shortfall().Any(), "replicas without a footer count as verified")

		for _, id := range c.IDs() {
			c.Disk(id).SetSize(1 << 30)
		}
		time.Sleep(2 * time.Minute)
		s.check(!o.Medium().Shortfall().Any(), "the replicas were not sealed")
		s.write(o, 'b')
		s.want(o.Medium().Check(ctx), nil)
	})
}
