package mediaset

import (
	"context"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func (s *testServer) transient(rec catalog.Medium) *Handle {
	s.t.Helper()
	o, err := s.AcquireTransient(s.t.Context(), rec)
	s.want(err, nil)
	return o
}

// A walk over more media than can be open keeps few open, and closes none that a client has used.
func TestScanDisplacesNoClient(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		used, shared := s.create("used", catalog.KindVolume), s.create("shared", catalog.KindVolume)
		s.acquire(used).Release()
		s.transient(used).Release()
		s.transient(shared).Release()
		s.acquire(shared).Release()
		for i := range s.opts.Memory.MaxMedia() + 1 {
			o, err := s.Acquire(AsTransient(ctx), s.create(fmt.Sprint("volume", i), catalog.KindVolume))
			s.want(err, nil)
			o.Release()
			open := len(s.Handles()) + len(s.Closing())
			s.check(open == 2+min(i+1, s.MaxTransient()), fmt.Sprintf("%d media are open after medium %d", open, i))
		}
		s.check(s.Has(used.ID) && s.Has(shared.ID), "a client's medium was closed")
	})
}

func TestReleaseAndClose(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("volume", catalog.KindVolume)
		epoch := s.transient(rec).ReleaseAndClose()
		head, err := s.cat.Head(ctx, rec.ID)
		s.check(err == nil && epoch != 0 && head.Epoch == epoch && head.Process.IsZero(), fmt.Sprintf("epoch %d, head %+v: %v", epoch, head, err))

		o := s.transient(rec)
		s.acquire(rec).Release()
		s.check(o.ReleaseAndClose() == 0 && s.Has(rec.ID), "a medium that a client may have changed counts as unchanged")
	})
}

func TestAdmitGroup(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		recs := make([]catalog.Medium, s.opts.Memory.MaxMedia()/2+1)
		for i := range recs {
			recs[i] = catalog.Medium{ID: atoll.MediumID(i + 1), Kind: catalog.KindFS}
		}
		_, err := s.AdmitGroup(ctx, recs)
		s.want(err, atoll.ErrTooLarge)

		recs[0] = s.create("open", catalog.KindFS)
		defer s.acquire(recs[0]).Release()
		release, err := s.AdmitGroup(ctx, recs)
		s.want(err, nil)
		_, err = s.AdmitGroup(ctx, recs[:3])
		s.want(err, atoll.ErrUnavailable)
		release()
		_, err = s.AdmitGroup(ctx, recs[:3])
		s.want(err, nil)
	})
}
