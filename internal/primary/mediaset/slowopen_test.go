package mediaset

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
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

// Pebble reads without a context, as when it replays its log.
func TestIndexReadsAreProgress(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		o := s.acquire(s.create("volume", catalog.KindVolume))
		defer o.Release()
		opening, cancel := s.nodes.WhileReading(ctx, OpenTimeout)
		defer cancel()
		files, err := pebblefs.Open(opening, o.Volume(), pebblefs.Options{})
		s.want(err, nil)
		defer files.Close(ctx)
		f, err := files.OpenReadWrite("file", "")
		s.want(err, nil)
		defer f.Close()
		_, err = f.Write([]byte{1})
		s.want(err, nil)
		for range 4 {
			time.Sleep(OpenTimeout / 2)
			_, err = f.ReadAt(make([]byte, 1), 0)
			s.want(err, nil)
		}
		s.want(opening.Err(), nil)
		time.Sleep(2 * OpenTimeout)
		s.want(opening.Err(), context.DeadlineExceeded)
	})
}

func TestOpenOutlivesItsCallers(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("volume", catalog.KindVolume)
		before, err := s.cat.Head(ctx, rec.ID)
		s.want(err, nil)
		s.cluster.SlowCatalog(50 * time.Millisecond)
		for range 3 {
			brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			_, err := s.Acquire(brief, rec)
			cancel()
			s.want(err, atoll.ErrTimeout)
		}
		s.cluster.SlowCatalog(0)
		o := s.acquire(rec)
		defer o.Release()
		s.check(o.Medium().Epoch() == before.Epoch+1, "the open has begun again")
	})
}

func TestSlowReopensHoldUpNoOther(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		quick := s.create("quick", catalog.KindVolume)
		s.noteOpen(ctx, quick, atoll.ErrIO)
		for i := range 15 {
			slow := s.create(fmt.Sprint("slow", i), catalog.KindVolume)
			s.DelayOpening(slow.ID)
			s.noteOpen(ctx, slow, atoll.ErrIO)
		}
		time.Sleep(reopenEvery + 2*superviseEvery)
		s.check(s.IsPrimary(quick.ID), "a medium waits for the opens of others")
	})
}

// An open that has timed out points to load rather than damage, and is forgotten with its medium.
func TestTimedOutOpen(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("volume", catalog.KindVolume)
		s.noteOpen(ctx, rec, atoll.ErrTimeout)
		s.check(s.failures.openTimedOut(rec.ID), "the next open is no retry")
		s.check(s.MediaProblems()[0].Code == "medium-stalled", "status calls the medium failed")
		s.want(medium.Delete(ctx, s.MediumOptions(), rec.ID), nil)
		time.Sleep(reopenEvery + 2*superviseEvery)
		s.check(len(s.failures.all()) == 0, "the deleted medium is still listed")
	})
}
