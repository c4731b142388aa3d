package mediaset

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func TestSharedUntilIdle(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		o := s.acquire(rec)
		s.check(s.acquire(rec) == o, "two users got two handles")
		s.write(o, 'a')
		o.Release()
		time.Sleep(2 * IdleClose)
		s.check(s.IsPrimary(rec.ID) && !s.CloseID(ctx, rec.ID), "it was closed under a user")
		o.Release()
		time.Sleep(IdleClose / 2)
		s.check(s.IsPrimary(rec.ID), "it was closed too early")
		time.Sleep(IdleClose)
		s.check(!s.Has(rec.ID), "it stays open without users")
		s.wantLetter(s.acquire(rec).Volume(), 'a')
	})
}

func TestIfOpenToleratesClose(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		s.acquire(rec).Release()
		open, err := s.IfOpen(rec.ID, func(*Handle) error { return atoll.ErrTimeout })
		s.want(err, atoll.ErrTimeout)
		s.check(open, "an open medium counts as closed")
		open, err = s.IfOpen(rec.ID, func(o *Handle) error {
			s.check(o.CloseIdle(0), "the idle medium did not close")
			err := o.Volume().Checkpoint(ctx)
			s.want(err, atoll.ErrClosed)
			return err
		})
		s.want(err, nil)
		s.check(!open, "a medium that closed meanwhile counts as open")
	})
}

func TestBorrowerYieldsToClose(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		s.want(s.Borrow(ctx, rec, time.Hour, func(work context.Context, _ *Handle) error {
			s.CloseID(ctx, rec.ID)
			return work.Err()
		}), context.Canceled)
		s.check(!s.Has(rec.ID), "it stays open")
	})
}

func TestBorrowerYieldsToImport(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec, borrowed := s.create("disk", catalog.KindVolume), make(chan struct{})
		go s.Borrow(ctx, rec, time.Hour, func(work context.Context, _ *Handle) error {
			close(borrowed)
			<-work.Done()
			return nil
		})
		<-borrowed
		x, err := s.acquire(rec).Exclusive(ctx, ExclusiveOptions{})
		s.want(err, nil)
		s.want(x.Abort(), nil)
	})
}

func TestDelayOpening(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		time.AfterFunc(2*time.Second, s.DelayOpening(rec.ID))
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := s.Acquire(brief, rec)
		s.want(err, atoll.ErrTimeout)
		s.acquire(rec)
	})
}

func TestHandOverNeedsUsersThatFollow(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec, next := s.create("disk", catalog.KindVolume), startServer(s.t, s.cluster, "second")
		o := s.acquire(rec)
		s.write(o, 'a')
		time.AfterFunc(time.Millisecond, func() {
			if !next.Has(rec.ID) || len(next.Handles()) > 0 {
				s.t.Error("a medium that waits for its primary's end counts as open, or not as opening")
			}
		})
		_, err := next.Acquire(ctx, rec)
		s.want(err, ErrMoved)
		s.want(s.HandOver(ctx, rec, next.session().ID(), false), atoll.ErrBusy)
		o.Follow(1)
		s.want(s.HandOver(ctx, rec, next.session().ID(), false), nil)
		s.wantLetter(next.acquire(rec).Volume(), 'a')
	})
}

func TestViewsAreShared(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		o := s.acquire(rec)
		s.write(o, 'a')
		_, err := o.Backup(ctx, volume.BackupOptions{Name: "monday"})
		s.want(err, nil)
		s.write(o, 'b')
		byName, _, err := s.OpenView(ctx, rec, "monday")
		s.want(err, nil)
		byNumber, _, err := s.OpenView(ctx, rec, "1")
		s.want(err, nil)
		s.check(byName == byNumber, "one version has two views")
		byName.Release()
		synctest.Wait()
		s.wantLetter(byNumber.Volume(), 'a')
		byNumber.Release()
		s.check(len(s.CountViews()) == 0, "the view stays open")
	})
}

func TestFailedEngineIsReportedAndReopened(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("files", catalog.KindFS)
		h, err := s.OpenEngine(ctx, rec, "")
		s.want(err, nil)
		h.Leave()
		resume := s.DelayOpening(rec.ID)
		h.Open.Slot().Fail(errors.New("injected"))
		<-h.Open.Ended()
		if got := s.MediaProblems(); len(got) != 1 || !strings.Contains(got[0].Text, "injected") {
			s.t.Errorf("problems: %+v", got)
		}
		s.check(s.calls.disconnects.Load() == 1, "its clients were not disconnected")
		resume()
		time.Sleep(2 * reopenEvery)
		s.check(s.IsPrimary(rec.ID) && len(s.MediaProblems()) == 0, "it has not recovered")
	})
}
