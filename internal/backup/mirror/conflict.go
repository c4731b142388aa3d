package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// compareInterval is how often the leader compares the two sides of a mirror, whatever its interval.
const compareInterval = 5 * time.Second

// revision identifies a record's role and current snapshot, on which its conflict depends.
func revision(m catalog.Mirror) string {
	return fmt.Sprintf("%s/%d/%s", m.Role, m.Since.UnixNano(), m.Current().ID)
}

func snapshotIDs(m catalog.Mirror) (ids []string) {
	for _, s := range m.Snapshots {
		ids = append(ids, s.ID)
	}
	return ids
}

// conflictOf judges the two sides of a mirror, which must be of one moment. Both clusters come to
// the same result. There is none while a command changes a role.
func conflictOf(m catalog.Mirror, theirs *atollv1.Mirror) (_ catalog.MirrorConflict, known bool) {
	const source, follower = catalog.MirrorSource, catalog.MirrorFollower
	weLack := theirs.Snapshot != "" && m.Snapshot(theirs.Snapshot).ID == ""
	theyLack := m.Current().ID != "" && !slices.Contains(theirs.Snapshots, m.Current().ID)
	var diverged bool
	var otherwise catalog.MirrorConflict
	switch role := catalog.MirrorRole(theirs.Role); {
	case m.Role == source && role == source:
		return catalog.MirrorSplitBrain, true
	case m.Role == source && role == follower:
		diverged = weLack
	case m.Role == follower && role == source:
		diverged = theyLack
	case m.Role == follower && role == follower:
		diverged, otherwise = weLack && theyLack, catalog.MirrorNoSource
	default:
		return "", false
	}
	if diverged {
		return catalog.MirrorDiverged, true
	}
	return otherwise, true
}

// conflictAfter returns the conflict that follows from this cluster's new role if the other cluster
// has not changed. It stands until the next comparison.
func conflictAfter(before catalog.MirrorConflict, role catalog.MirrorRole) catalog.MirrorConflict {
	switch {
	case before == catalog.MirrorDiverged || before == catalog.MirrorSplitBrain:
		return catalog.MirrorDiverged
	case role == catalog.MirrorFollower:
		return catalog.MirrorNoSource
	}
	return ""
}

// watch is the leader's periodic comparison. A cluster without a remote relies on the other's reports.
func (g *Manager) watch(ctx context.Context, m catalog.Mirror) (time.Duration, error) {
	if _, ok := remoteOf(g.cat.State(), m); !ok {
		return compareInterval, nil
	}
	err := g.compare(ctx, m)
	if m.Role == catalog.MirrorSource { // A follower shows the outcome of its last sync instead.
		g.recordOutcome(ctx, m, err)
	}
	return compareInterval, err
}

// compare finds a mirror's conflict, or that it has ended, and records that in both clusters (MR8).
func (g *Manager) compare(ctx context.Context, m catalog.Mirror) error {
	m, err := g.find(ctx, m.Name, m.ID)
	if err != nil {
		return err
	}
	p, err := g.dialer.peerOf(m)
	if err != nil {
		return err
	}
	defer p.close()
	theirs, err := p.side(ctx, m)
	if errors.Is(err, atoll.ErrNotExist) {
		if m.Current().ID == "" { // The mirror is being created.
			return nil
		}
		if _, err := g.recordConflict(ctx, m, revision(m), ""); err != nil {
			return err
		}
		g.recordOutcome(ctx, m, err) // A follower's next sync may be far off.
	}
	if err != nil {
		return err
	}
	conflict, known := conflictOf(m, theirs)
	if !known {
		return nil
	}
	current, err := g.recordConflict(ctx, m, revision(m), conflict)
	if err != nil || !current || theirs.Problem.GetCode() == string(conflict) {
		return err
	}
	_, err = ask(ctx, p, mirrorClient.ReportMirror, &atollv1.ReportMirrorRequest{Name: m.Name, Id: m.ID, Revision: theirs.Revision, Problem: string(conflict)})
	return err
}

// recordConflict records a conflict, and returns true, if the record still has the revision that was judged.
func (g *Manager) recordConflict(ctx context.Context, m catalog.Mirror, judged string, conflict catalog.MirrorConflict) (current bool, err error) {
	_, err = g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		current = revision(*now) == judged
		if current {
			now.Conflict = conflict
		}
		return nil
	})
	return current, err
}

// ReportMirror implements MirrorService.
func (g *Manager) ReportMirror(ctx context.Context, r *atollv1.ReportMirrorRequest) (*atollv1.ReportMirrorResponse, error) {
	conflict := catalog.MirrorConflict(r.Problem)
	if _, ok := (catalog.Mirror{Conflict: conflict}).Problem(); !ok && conflict != "" {
		return nil, fmt.Errorf("unknown problem %.40q of a mirror: %w", r.Problem, atoll.ErrInvalid)
	}
	m, err := g.find(ctx, r.Name, r.Id)
	if err == nil {
		_, err = g.recordConflict(ctx, m, r.Revision, conflict)
	}
	if err != nil {
		return nil, err
	}
	return &atollv1.ReportMirrorResponse{}, nil
}

// describeCompared describes a mirror after a command that has reached the other cluster, so that
// neither goes on showing a conflict that the command has ended.
func (g *Manager) describeCompared(ctx context.Context, m catalog.Mirror) (*atollv1.Mirror, error) {
	comparing, cancel := context.WithTimeout(ctx, compareInterval)
	defer cancel()
	_ = g.compare(comparing, m) // The command has succeeded, and the leader compares again.
	return g.describeNow(ctx, m)
}
