package health

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// sharedRedundancy returns the redundancy of a live clone's weakest ancestor, or "" if none is weaker than
// the clone. A coded policy has as many replicas as tolerate the same failures, so replicas decide.
func sharedRedundancy(m catalog.Medium, media map[atoll.MediumID]catalog.Medium) (weakest string) {
	if m.State != catalog.MediumLive {
		return ""
	}
	minReplicas := m.Policy.Replicas
	for _, a := range m.Ancestors {
		if ancestor, known := media[a.Medium]; known && ancestor.Policy.Replicas < minReplicas {
			minReplicas, weakest = ancestor.Policy.Replicas, ancestor.Policy.Redundancy()
		}
	}
	return weakest
}

// SharedRedundancy returns the redundancy of the data that a clone shares, or "" if it is no less than the clone's own.
func (s *Monitor) SharedRedundancy(ctx context.Context, m catalog.Medium) (string, error) {
	var ids []atoll.MediumID
	for _, a := range m.Ancestors {
		ids = append(ids, a.Medium)
	}
	ancestors, err := s.cat.MediaOf(ctx, ids)
	return sharedRedundancy(m, ancestors), err
}

// ReviseClone records or clears a medium's catalog.DefectWeakParent. After a failure, the leader's audit does it.
func (s *Monitor) ReviseClone(ctx context.Context, id atoll.MediumID) {
	if err := s.reviseClone(ctx, id); err != nil {
		s.log.Debug("redundancy of clone not recorded; retrying", "medium", id, "err", err)
	}
}

func (s *Monitor) reviseClone(ctx context.Context, id atoll.MediumID) error {
	m, err := s.cat.Medium(ctx, id)
	if err != nil {
		return err
	}
	shared, err := s.SharedRedundancy(ctx, m)
	if err != nil {
		return err
	}
	key := catalog.DefectKey{Medium: id, Code: catalog.DefectWeakParent}
	if shared == "" {
		return s.cat.ClearDefect(ctx, key)
	}
	return s.cat.SetDefect(ctx, key, mediaset.NewDefect(m, shared))
}

// reviseClones revises the clones whose defect is out of date, as after a change of a parent.
func (a *ReplicaAudit) reviseClones(ctx context.Context, st *catalog.State, media map[atoll.MediumID]catalog.Medium) error {
	for id, m := range media {
		if st.Defects[catalog.DefectKey{Medium: id, Code: catalog.DefectWeakParent}].Detail == sharedRedundancy(m, media) {
			continue
		}
		if err := a.s.reviseClone(ctx, id); err != nil && !errors.Is(err, atoll.ErrTooLarge) {
			return err
		}
	}
	return nil
}
