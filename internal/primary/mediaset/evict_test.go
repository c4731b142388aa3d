package mediaset

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

func TestLeastRecentlyUsedCloses(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		limit, asked := s.opts.Memory.MaxMedia(), 0
		s.OnMemoryShort(func() { asked++ })
		var media []catalog.Medium
		var handles []*Handle
		open := func() {
			rec := s.create(fmt.Sprint("volume", len(media)), catalog.KindVolume)
			media, handles = append(media, rec), append(handles, s.acquire(rec))
		}
		for range limit {
			open()
		}
		s.check(asked == 0, "gateways were asked to release media within the limit")
		s.write(handles[2], 'a')
		handles[1].Release()
		open()
		s.check(asked > 0 && len(s.Handles()) == limit+1, "a medium in use, or one of few idle ones, was closed")

		for _, o := range handles[2:] {
			time.Sleep(time.Millisecond)
			o.Release()
		}
		s.acquire(media[1]).Release()
		open()
		for i, rec := range media {
			s.check(s.Has(rec.ID) == (i != 2 && i != 3), fmt.Sprintf("medium %d is open: %t", i, s.Has(rec.ID)))
		}
		s.wantLetter(s.acquire(media[2]).Volume(), 'a')

		for len(s.Handles()) < limit {
			open()
		}
		abandoned := s.create("abandoned", catalog.KindVolume)
		m, err := medium.Open(ctx, s.MediumOptions(), abandoned.ID)
		s.check(err == nil, fmt.Sprint("open: ", err))
		m.Doubt()
		s.check(m.Close(ctx) == nil, "close failed")
		s.acquire(abandoned)
		s.check(len(s.Handles()) <= limit, "no medium closed for one that was not left clean")
	})
}
