package offsite

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/remote"
)

// verify checks copies. One that is damaged, archived or gone stops counting as its medium's last good copy.
func (r *Runner) verify(ctx context.Context, store *Store, j *job) error {
	before := r.cat.State()
	result, err := store.Verify(ctx, remote.VerifyOptions{Medium: j.Source, ID: j.CopyID, ReadData: j.ReadData, Progress: j.progress})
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
	lost, failure := Reconcile(ctx, r.cat, before, store, archived...)
	switch {
	case failure != nil:
		return failure
	case err == nil && len(lost) == 0:
		j.note("%d of %d copies intact", len(result.Copies), len(result.Copies))
		return nil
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

// Reconcile finds the media whose last good copy, as recorded in st, is damaged, gone or among
// archived. It records their newest intact copies instead, and returns their names.
func Reconcile(ctx context.Context, cat *catalog.Catalog, st *catalog.State, store *Store, archived ...Copy) (names []string, err error) {
	list, err := store.Listing(ctx, "")
	if err != nil {
		return nil, err
	}
	unusable := map[string]bool{}
	for _, c := range archived {
		unusable[c.ID] = true
	}
	intact, newest := map[string]bool{}, map[string]catalog.GoodCopy{}
	for _, c := range filter(list.Copies(), func(c Copy) bool { return c.Restorable() == nil && !unusable[c.ID] }) {
		intact[c.ID], newest[c.Medium] = true, c.good()
	}
	for key, state := range st.RemoteCopies {
		if key.Remote != store.name || state.Last.ID == "" || intact[state.Last.ID] {
			continue
		}
		lost := false
		rec, err := cat.Medium(ctx, key.Medium)
		if err == nil {
			_, err = cat.UpdateRemoteCopy(ctx, rec, key.Remote, func(c *catalog.RemoteCopy) {
				if lost = c.Last.ID == state.Last.ID; lost { // Otherwise retention has replaced the copy meanwhile.
					c.Last = newest[sourceName(st.Cluster.ID, key.Medium)]
				}
			})
		}
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return nil, err
		}
		if lost {
			names = append(names, state.Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

func prune(ctx context.Context, store *Store, j *job) error {
	result, err := store.Prune(ctx, remote.PruneOptions{Progress: j.progress})
	if err != nil {
		return err
	}
	j.Bytes = result.Freed
	j.note("%s remain in the store", atoll.HumanSize(result.Kept))
	return pruneVersions(ctx, store, j)
}
