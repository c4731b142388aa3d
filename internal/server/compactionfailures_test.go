package server

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestClosedMediumKeepsFailing(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testClosedMediumKeepsFailing)
}

func testClosedMediumKeepsFailing(t *testing.T) {
	f := startFaulty(t)
	noError(t, f.writeBlock(t))
	eventually(t, "the volume is closed", func() bool {
		for _, h := range f.volumes.Handles() {
			h.CloseIdle(0)
		}
		return len(f.volumes.Handles()) == 0
	})
	for _, fault := range f.faults {
		fault.Inject(host.Rule{Ops: host.OpRead, Err: atoll.ErrIO})
	}
	tender, now := maintenance.NewTender(f.worker), time.Now()
	passes := func(ctx context.Context, after time.Duration) (errs []error) {
		now = now.Add(after)
		for range 3 { // One pass opens the volume, and the others find nothing to do.
			errs = append(errs, tender.CareFor(ctx, now, maintenance.Tight))
		}
		return errs
	}
	passes(t.Context(), 0)
	if errs := passes(t.Context(), time.Hour); slices.Contains(errs, nil) || !strings.Contains(errs[2].Error(), `"disk"`) {
		t.Errorf("after the second failure, the job returns %v", errs)
	}
	if log := f.takeLog(); strings.Count(log, `WARN msg="closed medium not compacted`) != 2 {
		t.Errorf("the log has:\n%.3000s", log)
	}
	f.healAll()
	eventually(t, "the job succeeds", func() bool { return errors.Join(passes(t.Context(), time.Hour)...) == nil })
}
