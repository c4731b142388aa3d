package mediaset

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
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
