package offsite

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// verify checks copies. One that is damaged, archived or gone stops counting as its medium's last good copy.
func (r *Runner) verify(ctx context.Context, store *Store, j *job) error {
	var sample remote.Sample
	if j.Scrub != nil {
		sample = remote.Sample(*j.Scrub)
	}
	result, err := store.Verify(ctx, remote.VerifyOptions{Medium: j.Source, ID: j.CopyID, ReadData: j.ReadData, Sample: sample, Progress: j.progress})
	if err != nil && !errors.Is(err, atoll.ErrCorrupt) && len(result.Copies) == 0 {
		return err
	}
	j.Bytes = result.Bytes
	var damaged, archived []Copy
	for _, c := range result.Copies {
		if c.Damaged {
			damaged = append(damaged, describe(c))
		} else if c.Archived {
			archived = append(archived, describe(c))
		}
	}
	lost, failure := reconcile(ctx, r.cat, r.cat.State(), store, "", verdictsOf(result, j.ReadData))
	switch {
	case failure != nil:
		return failure
	case err == nil && len(lost) == 0:
		j.note("%d of %d copies intact", len(result.Copies), len(result.Copies))
		if err = store.verifyLabels(ctx, result.Copies); !errors.Is(err, atoll.ErrCorrupt) {
			return err
		}
	case len(damaged) > 0:
		err = fmt.Errorf("%d of %d copies at remote %q are damaged: %w", len(damaged), len(result.Copies), j.Remote, atoll.ErrCorrupt)
	case err == nil:
		err = fmt.Errorf("remote %q has lost the last copies of %d media: %w", j.Remote, len(lost), atoll.ErrCorrupt)
	}
	for _, c := range damaged[:min(len(damaged), maxNotes/2)] {
		j.note("damaged: %s", c.Label())
	}
	for _, c := range archived[:min(len(archived), maxNotes/4)] {
		j.note("archived: %s", c.Label())
	}
	for _, problem := range result.Problems {
		j.note("%s", problem)
	}
	for _, name := range lost {
		j.note("%s has lost its last good copy", name)
	}
	return api.WithHint(err, fmt.Sprintf("a new copy sends the lost data again: %q", "atoll remote copy "+j.Remote+" NAME"))
}

// verifyLabels returns ErrCorrupt if the medium of one of the copies has a damaged label.
func (s *Store) verifyLabels(ctx context.Context, copies []remote.Copy) error {
	list, err := s.listWith(ctx, func(context.Context, string) ([]remote.Copy, error) { return copies, nil }, "")
	for _, h := range list.media {
		if h.damaged {
			return h.labelError()
		}
	}
	return err
}

func prune(ctx context.Context, store *Store, j *job) error {
	result, err := store.Prune(ctx, remote.PruneOptions{Progress: j.progress})
	if err != nil {
		return err
	}
	j.Bytes = result.Freed
	if result.Deferred > 0 {
		j.note("the store was too full to shrink %d objects; prune again once it has space", result.Deferred)
	}
	j.note("%s remain in the store", atoll.HumanSize(result.Kept))
	return pruneVersions(ctx, store, j)
}
