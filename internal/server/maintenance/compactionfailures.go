package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// compactionFailures remembers the closed media whose last compaction has failed. A job compacts a medium rarely and
// succeeds in between, so without it no job would ever count as failing. One goroutine uses it.
type compactionFailures map[atoll.MediumID]compactionFailure

type compactionFailure struct {
	count int // So many attempts in a row have failed.
	err   error
}

// note records the outcome of an attempt, and warns of a failure.
func (f compactionFailures) note(w *Worker, id atoll.MediumID, err error) {
	if err == nil {
		delete(f, id)
		return
	}
	f[id] = compactionFailure{f[id].count + 1, err}
	w.log.Warn("closed medium not compacted; retrying", "medium", id, "failures", f[id].count, "err", err)
}

// lasting returns the error of a medium that has failed repeatedly. It forgets those that were removed or opened,
// since a primary compacts its own media.
func (f compactionFailures) lasting(ctx context.Context, w *Worker) error {
	for _, id := range slices.Sorted(maps.Keys(f)) {
		if f[id].count < 2 {
			continue
		}
		rec, err := w.cat.Medium(ctx, id)
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
		if err == nil && rec.State == catalog.MediumLive && !w.volumes.Has(id) {
			if remote, err := w.volumes.PrimaryOf(ctx, id); err != nil || remote == nil {
				return fmt.Errorf("medium %q: %w", rec.Name, f[id].err)
			}
		}
		delete(f, id)
	}
	return nil
}
