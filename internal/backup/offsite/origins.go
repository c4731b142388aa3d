package offsite

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// copyOrigins stores what the version of a clone has inherited, and then lets the copies of its relatives start.
func (r *Runner) copyOrigins(ctx context.Context, store *Store, j *job, src *source) error {
	err := r.copyOrigin(ctx, store, j, src)
	lasting := !isTransient(err) || errors.Is(err, atoll.ErrUnavailable) && j.Failures >= stuckAfter
	if err != nil && lasting && ctx.Err() == nil && !errors.Is(err, atoll.ErrNoSpace) {
		// The clone may have overwritten the pages that cannot be read.
		r.warn(ctx, j, fmt.Sprintf("it is copied without its parent: %v", err))
		err = nil
	}
	if err == nil && len(j.Ancestors) > 0 {
		_, err = r.update(ctx, j.RemoteJob, func(rec *catalog.RemoteJob) { rec.Ancestors = nil })
	}
	return err
}

// copyOrigin sets src.origin to a hidden copy of the version that src was cloned from, which it makes if necessary.
func (r *Runner) copyOrigin(ctx context.Context, store *Store, j *job, src *source) error {
	cluster := r.cat.State().Cluster
	if !src.pages.HasParent() {
		return nil
	}
	name := sourceName(cluster.ID, src.id)
	known, possible, err := store.knownOrigin(ctx, name)
	if err != nil || known != "" || !possible {
		src.origin = known
		return err
	}
	pages, err := src.pages.Parent(ctx, r.opts.Media)
	if err != nil {
		return err
	}
	parent := newSource(r.opts.Media, pages)
	defer parent.close()
	parent.hidden = true
	if err := r.copyOrigin(ctx, store, j, parent); err != nil {
		return err
	}
	joined, err := store.Join(ctx, name, sourceName(cluster.ID, parent.id))
	if err != nil || !joined {
		return err
	}
	result, err := r.send(ctx, store, j, pages.Info(), parent, func(*Metadata) {})
	if err == nil && result.Read > 0 {
		j.note("sent %s that it shares with %s", atoll.HumanSize(result.Sent), pages.Info().Name)
	}
	src.origin = result.ID
	return err
}

// knownOrigin returns the origin of a medium's last copy if that is intact, and whether the medium can have one.
func (s *Store) knownOrigin(ctx context.Context, source string) (id string, possible bool, err error) {
	last, err := s.LastStored(ctx, source)
	if err != nil || len(last) == 0 {
		return "", true, err
	}
	if last[0].Origin == "" {
		possible, err = s.IsClone(ctx, source)
		return "", possible, err
	}
	origin, err := s.intactCopy(ctx, last[0].Origin)
	return origin.ID, true, err
}

// intactCopy returns the zero Copy for one that is gone or cannot be restored.
func (s *Store) intactCopy(ctx context.Context, id string) (Copy, error) {
	stored, err := s.Stat(ctx, id)
	if err != nil && !lostCopy(err) {
		return Copy{}, err
	}
	c := describe(stored)
	if c.Restorable() != nil {
		return Copy{}, nil
	}
	return c, nil
}
