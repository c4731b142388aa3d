package mediaset

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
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

// The advice for a medium in doubt follows the cause of the last failed open.
func TestAdviceForFullDisks(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("volume", catalog.KindVolume)
		for _, full := range []bool{false, true, false} {
			err := s.explainUnverified(rec, &stream.DoubtError{Forcible: true, Full: full})
			s.want(s.RecordDefects(ctx, 1), nil)
			for _, fix := range []string{api.Hint(err), controller.DefectsOf(s.cat.State(), rec.ID)[0].Fix} {
				if strings.Contains(fix, "free some space") != full || strings.Contains(fix, "volume recover") == full {
					s.t.Errorf("full %v: %s", full, fix)
				}
			}
		}
	})
}
