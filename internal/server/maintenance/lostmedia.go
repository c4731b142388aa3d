package maintenance

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// lossWrites limits the defects that one search records, because each is sent to all servers.
const lossWrites = 256

// watchLosses has the leader keep a defect for each medium with data that was only on removed nodes,
// so that status can name it. It reads no media while every copyset has enough members.
func (w *Worker) watchLosses(ctx context.Context) {
	w.opts.Jobs.Paced(ctx, reassignEvery, searchPause, periodic.Job{Name: "search for lost data", If: w.leadsVerified, Run: w.recordLosses})
}

// recordLosses searches once, and brings the defects up to date.
func (w *Worker) recordLosses(ctx context.Context) error {
	st := w.cat.State()
	var found map[atoll.MediumID]Loss
	if sets := controller.LostCopysets(st); len(sets) > 0 {
		s := newLossSearch(w.cat, w.nodes, controller.WithNodesBack(st), sets)
		if err := s.addAll(ctx); err != nil {
			return err
		}
		found = s.found
	}
	var errs []error
	for key := range st.Defects {
		if key.Code == catalog.DefectLost && found[key.Medium].Extent == "" {
			errs = append(errs, w.cat.ClearDefect(ctx, key))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(found)) {
		key, l := catalog.DefectKey{Medium: id, Code: catalog.DefectLost}, found[id]
		have, recorded := st.Defects[key]
		d := mediaset.NewDefect(l.Medium, string(l.Medium.State))
		d.Since = have.Since
		unproven := l.Extent == LostUnknown && !recorded
		if d != have && !unproven && len(errs) < lossWrites {
			errs = append(errs, w.cat.SetDefect(ctx, key, d))
		}
	}
	return errors.Join(errs...)
}
