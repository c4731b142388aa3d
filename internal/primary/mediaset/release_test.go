package mediaset

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestCloseAndOpenBesideHungDisk(t *testing.T) {
	const hang, sweep = 6 * time.Minute, 3*time.Minute + 10*time.Second
	for name, c := range map[string]struct {
		ops  host.Op
		idle time.Duration // Within a sweep, the primary begins to complete the replica on that disk.
	}{"create": {host.OpSyncDir, 0}, "write": {host.OpWrite, sweep}, "flush": {host.OpSync, sweep}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(ctx context.Context, s *testServer) {
				s.process.Nodes.AddLocal(1, s.cluster.Node(1))
				rec := s.create("volume", catalog.KindVolume)
				o := s.acquire(rec)
				if c.ops != host.OpSyncDir { // The disk then hangs in an open segment.
					s.write(o, 'a')
				}
				s.cluster.Disk(1).Inject(host.Rule{Ops: c.ops, Delay: hang})
				defer time.Sleep(hang)
				defer s.cluster.Disk(1).Heal()
				began := time.Now()
				s.write(o, 'b')
				time.Sleep(c.idle)
				o.Release()
				s.check(s.CloseID(ctx, rec.ID), "the volume is not closed")
				o = s.acquire(rec)
				defer o.Release()
				s.wantLetter(o.Volume(), 'b')
				s.check(time.Since(began) < c.idle+time.Minute, "the volume has waited for the hung disk")
			})
		})
	}
}

func TestFailedCloseReleasesMedium(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("volume", catalog.KindVolume)
		o := s.acquire(rec)
		s.write(o, 'a')
		o.Release()
		expired, cancel := context.WithCancel(ctx)
		cancel()
		s.closing = expired
		s.CloseID(ctx, rec.ID)
		time.Sleep(IdleClose)
		_, err := s.cat.TrashMedium(ctx, o.Medium().Info(), catalog.Trash{})
		s.want(err, nil)
	})
}
