package mediaset

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/host"
)

func TestCloseAndOpenBesideHungDisk(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		const hang = time.Hour
		s.process.Nodes.AddLocal(1, s.cluster.Node(1))
		rec := s.create("volume", catalog.KindVolume)
		o := s.acquire(rec)
		s.cluster.Disk(1).Inject(host.Rule{Ops: host.OpSyncDir, Delay: hang})
		defer time.Sleep(hang)
		defer s.cluster.Disk(1).Heal()
		began := time.Now()
		s.write(o, 'a')
		o.Release()
		s.check(s.CloseID(ctx, rec.ID), "the volume is not closed")
		o = s.acquire(rec)
		defer o.Release()
		s.wantLetter(o.Volume(), 'a')
		s.check(time.Since(began) < time.Minute, "the volume has waited for the hung disk")
	})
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
