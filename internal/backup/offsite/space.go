package offsite

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// UnfinishedCopies returns the copies that are running or were interrupted, whichever cluster began them.
func (s *Store) UnfinishedCopies(ctx context.Context) ([]Copy, error) {
	stored, err := s.Unfinished(ctx)
	if err != nil {
		return nil, fmt.Errorf("remote %q: %w", s.name, err)
	}
	copies := make([]Copy, len(stored))
	for i, c := range stored {
		copies[i] = describe(c)
	}
	return copies, nil
}

// AbandonUnfinished gives up the unfinished copies of all media that this cluster is not copying.
func (s *Store) AbandonUnfinished(ctx context.Context, st *catalog.State) error {
	copying := s.sourcesInProgress(st)
	_, err := s.abandonIf(ctx, func(source string) bool { return !copying[source] })
	return err
}

func (s *Store) sourcesInProgress(st *catalog.State) map[string]bool {
	sources := map[string]bool{}
	for _, j := range st.RemoteJobs.All() {
		if j.Kind == catalog.JobCopy && j.Remote == s.name && j.Active() {
			maps.Copy(sources, sourcesOfJob(st, *j))
		}
	}
	return sources
}

// sourcesOfJob returns the sources of which a job may store copies.
func sourcesOfJob(st *catalog.State, j catalog.RemoteJob) map[string]bool {
	sources := map[string]bool{sourceName(st.Cluster.ID, j.Medium): true}
	for _, id := range j.Ancestors {
		sources[sourceName(st.Cluster.ID, id)] = true
	}
	return sources
}

// abandonIf gives up the unfinished copies of the selected sources, and returns the sources that had any.
func (s *Store) abandonIf(ctx context.Context, selected func(source string) bool) (map[string]bool, error) {
	copies, err := s.Unfinished(ctx)
	sources := map[string]bool{}
	for _, c := range copies {
		if err == nil && selected(c.Medium) {
			sources[c.Medium], err = true, s.Abandon(ctx, c.ID)
		}
	}
	return sources, err
}

// afterFull frees what a copy has sent before the store became full, and returns the job's error.
// Another copy may have taken the space, so the job gets one more attempt; dueJobs runs those one at a time.
func (r *Runner) afterFull(ctx context.Context, store *Store, j *job, failure error) error {
	if err := r.freeSpace(ctx, store, j); err != nil {
		j.note("not all unused space was freed: %v", err)
	}
	failure = api.WithHint(failure, `enlarge the store, lower --keep, or delete copies with "atoll remote forget"`)
	if j.FoundFull {
		return finalError{failure}
	}
	if _, err := r.update(ctx, j.RemoteJob, func(rec *catalog.RemoteJob) { rec.FoundFull = true }); err != nil {
		return err
	}
	return failure
}

// freeSpace deletes a job's unfinished and expired copies, and this cluster's unfinished copies
// that no job continues.
func (r *Runner) freeSpace(ctx context.Context, store *Store, j *job) error {
	st := r.cat.State()
	own, copying := sourceName(st.Cluster.ID, j.Medium), store.sourcesInProgress(st)
	sent := sourcesOfJob(st, st.RemoteJob(j.ID))
	sources, err := store.abandonIf(ctx, func(source string) bool {
		orphaned := clusterOf(source) == clusterOf(own) && !copying[source]
		return source == own || sent[source] || orphaned
	})
	sources[own] = true
	for source := range sources {
		_, failed := store.Prune(ctx, remote.PruneOptions{Medium: source})
		err = errors.Join(err, failed)
	}
	if r.copyState(j).Keep == "" {
		return err
	}
	pass := retentionPass{Runner: r, store: store, job: j}
	return errors.Join(err, pass.run(ctx))
}

// startRetention adds one job for each remote at which retention is due. It waits for an earlier
// one, which may have missed the change.
func (r *Runner) startRetention(ctx context.Context, st *catalog.State) error {
	running, added := map[string]bool{}, map[string]bool{}
	for _, j := range st.RemoteJobs.All() {
		if j.Kind == catalog.JobPrune && j.Scheduled && j.Active() {
			running[j.Remote] = true
		}
	}
	for key, c := range st.RemoteCopies.All() {
		if !c.RetentionDue || running[key.Remote] || st.DeletionPaused() {
			continue
		}
		rec, err := r.cat.Medium(ctx, key.Medium)
		if err == nil && !added[key.Remote] {
			added[key.Remote] = true
			_, err = r.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobPrune, Remote: key.Remote, Scheduled: true})
		}
		if err == nil {
			_, err = r.cat.UpdateRemoteCopy(ctx, rec, key.Remote, func(now *catalog.RemoteCopy) {
				now.RetentionDue = now.Keep != c.Keep || now.Damage.Unnoted && !c.Damage.Unnoted
			})
		}
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// runPrune runs a job that frees space. A scheduled one applies retention.
func (r *Runner) runPrune(ctx context.Context, store *Store, j *job) (err error) {
	if j.Scheduled {
		pass := retentionPass{Runner: r, store: store, job: j, mayRead: true}
		return pass.run(ctx)
	}
	if err = prune(ctx, store, j); err == nil {
		err = noteUnfinished(ctx, store, j)
	}
	if errors.Is(err, atoll.ErrCorrupt) {
		r.recordDamage(ctx, store, "")
	}
	return err
}

func noteUnfinished(ctx context.Context, store *Store, j *job) error {
	copies, err := store.Unfinished(ctx)
	var held int64
	for _, c := range copies {
		held += c.Sent
	}
	if held > 0 {
		j.note("unfinished copies hold %s; see %q", atoll.HumanSize(held), "atoll remote copies "+j.Remote)
	}
	return err
}
