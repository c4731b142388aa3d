package mediaset

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// The leader discards the pages of a deleted medium. An engine would take that for corruption.
func TestDeletedMediumOpensWithoutEngine(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("parent", catalog.KindDB)
		rec.State = catalog.MediumDetached
		rec, err := s.cat.UpdateMedium(ctx, rec)
		s.want(err, nil)
		o := s.acquire(rec)
		defer o.Release()
		s.check(o.Slot().Engine() == nil, "the deleted database has an engine")
	})
}

// A client may have found the medium before it was deleted. It must neither get it nor hold up the deletion.
func TestOpenOfMediumDeletedMeanwhile(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		found := s.create("gone", catalog.KindVolume)
		deleted := found
		deleted.State = catalog.MediumDetached
		_, err := s.cat.UpdateMedium(ctx, deleted)
		s.want(err, nil)
		_, err = s.Acquire(ctx, found)
		s.want(err, atoll.ErrNotExist)
		head, err := s.cat.Head(ctx, found.ID)
		s.want(err, nil)
		s.check(head.Process.IsZero(), "the deleted medium still has a primary")
	})
}

func TestDeletedMediumIsNotKeptOpenForEncoding(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		for _, state := range []catalog.MediumState{catalog.MediumLive, catalog.MediumDetached} {
			rec, err := medium.Create(ctx, s.MediumOptions(), catalog.Medium{
				Name: string(state), Kind: catalog.KindVolume, Owner: catalog.Root, Size: atoll.MaxVolumeSize,
				Policy: catalog.Policy{Replicas: 3, Segment: 1024, Data: 2, Parity: 1},
			})
			s.want(err, nil)
			rec.State = state
			rec, err = s.cat.UpdateMedium(ctx, rec)
			s.want(err, nil)
			o := s.acquire(rec)
			s.want(o.Volume().Write(ctx, nil, bytes.Repeat([]byte{'a'}, 256*atoll.BlockSize), 0, true), nil)
			o.Release()
			time.Sleep(time.Millisecond)
			s.check(o.Recoding(), "nothing waits to be encoded")
			if closed := o.CloseIdle(time.Millisecond); closed != isDeleted(rec) {
				t.Errorf("an idle medium in state %s: closed is %v", state, closed)
			}
		}
	})
}
