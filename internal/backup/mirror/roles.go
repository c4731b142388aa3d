package mirror

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// changeLimit bounds a command from when it has set the role promoting or demoting. The leader rolls
// back a command that is twice as old.
const changeLimit = 10 * time.Minute

// setRole gives a record a role, and ends all that belonged to the former one.
func setRole(m *catalog.Mirror, role catalog.MirrorRole) {
	m.Role, m.Since, m.Command, m.Process = role, time.Now().UTC(), "", atoll.UUID{}
	m.Pending, m.Full, m.Diverged, m.Error, m.Hint = nil, false, false, "", ""
}

// formerRole returns the role to which a mirror reverts if its promotion or demotion fails.
func formerRole(during catalog.MirrorRole) catalog.MirrorRole {
	if during == catalog.MirrorPromoting {
		return catalog.MirrorFollower
	}
	return catalog.MirrorSource
}

// changeRole records the role during, runs work, and lets finish set the next role. If that fails it
// goes back to the former role. It takes over from an earlier command that did the same.
func (g *Manager) changeRole(ctx context.Context, m catalog.Mirror, during catalog.MirrorRole, work func(context.Context, catalog.Mirror) (finish func(*catalog.Mirror), err error)) error {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	command := mediaset.NewID()
	begun, err := g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		changing := m.Role == catalog.MirrorPromoting || m.Role == catalog.MirrorDemoting
		if m.Role == catalog.MirrorRemoving || changing && during != m.Role {
			return errChanging(*m)
		}
		if m.Role != during && m.Role != formerRole(during) {
			return fmt.Errorf("mirror %q has changed meanwhile: %w", m.Name, atoll.ErrConflict)
		}
		setRole(m, during)
		m.Command, m.Process = command, g.opts.Session().ID()
		if during == catalog.MirrorDemoting {
			m.Pending = &catalog.PendingSnapshot{ID: command, Time: m.Since}
		}
		return nil
	})
	var finish func(*catalog.Mirror)
	if err == nil {
		finish, err = work(ctx, begun)
	}
	if err == nil {
		_, err = g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
			if m.Command != command {
				return fmt.Errorf("another command has changed mirror %q meanwhile: %w", m.Name, atoll.ErrConflict)
			}
			finish(m)
			m.Conflict = conflictAfter(m.Conflict, m.Role)
			return nil
		})
	}
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLimit)
		defer cancel()
		if failed := g.rollBack(undo, m, command); failed != nil {
			g.log.Warn("change of a mirror's role not taken back yet; the leader does it", "mirror", m.Name, "err", failed)
		}
	}
	return err
}

// rollBack gives a mirror the role that it had before a command, unless that has ended.
func (g *Manager) rollBack(ctx context.Context, m catalog.Mirror, command string) error {
	mine := false
	m, err := g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		mine = m.Command == command
		if mine {
			setRole(m, formerRole(m.Role))
		}
		return nil
	})
	if err == nil && mine {
		_, err = g.align(ctx, m)
	}
	return err
}

// DemoteMirror implements MirrorService. It may be repeated.
func (g *Manager) DemoteMirror(ctx context.Context, r *atollv1.DemoteMirrorRequest) (*atollv1.Mirror, error) {
	m, err := g.find(ctx, r.Name, "")
	if err == nil && m.Role != catalog.MirrorFollower {
		err = g.buckets.refuseObjectLock(ctx, m)
	}
	if err == nil && m.Role != catalog.MirrorFollower {
		err = g.changeRole(ctx, m, catalog.MirrorDemoting, g.demote)
	}
	if err != nil {
		return nil, err
	}
	return g.describeNow(ctx, m)
}

// demote closes each medium to its clients and makes its last version. A client that writes to
// several gets an error from the first, so the versions are of one moment as after a crash.
func (g *Manager) demote(ctx context.Context, m catalog.Mirror) (finish func(*catalog.Mirror), err error) {
	// Volumes come first: one that has clients refuses, and then those of the other media are not disturbed.
	_, err = eachMedium(m, func(i int32) (held, error) {
		if rec, err := g.member(ctx, m, int(i)); err != nil || rec.Kind != catalog.KindVolume {
			return nil, err
		}
		return g.step(ctx, m, &atollv1.StepMirrorRequest{Index: i})
	})
	if err != nil {
		return nil, err
	}
	all, err := g.align(ctx, m)
	if err != nil {
		return nil, err
	}
	versions := make([]uint64, len(all))
	for i, have := range all {
		versions[i] = have.number(m.Pending.ID)
		if versions[i] == 0 {
			return nil, fmt.Errorf("another command has changed mirror %q meanwhile: %w", m.Name, atoll.ErrConflict)
		}
	}
	return func(m *catalog.Mirror) {
		appendSnapshot(m, versions)
		setRole(m, catalog.MirrorFollower)
	}, nil
}

// PromoteMirror implements MirrorService. It may be repeated.
func (g *Manager) PromoteMirror(ctx context.Context, r *atollv1.PromoteMirrorRequest) (*atollv1.Mirror, error) {
	m, err := g.find(ctx, r.Name, "")
	if err == nil && m.Role != catalog.MirrorSource {
		err = g.promote(ctx, m, r.Force)
	}
	var all []held
	if err == nil {
		all, err = g.align(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	describe := g.describeCompared
	if r.Force {
		describe = g.describeNow
	}
	out, err := describe(ctx, m)
	if err != nil {
		return nil, err
	}
	var lacking []string
	for i, have := range all {
		if have.incomplete() {
			lacking = append(lacking, out.Media[i])
		}
	}
	if len(lacking) > 0 {
		g.log.Warn("mirror promoted before all versions were copied; they stay in the other cluster", "mirror", m.Name, "media", lacking)
		if out.Error == "" {
			out.Hint = fmt.Sprintf("some versions of %s may not have arrived; they stay in the other cluster, where %q lists them", strings.Join(lacking, ", "), "atoll versions")
		}
	}
	return out, nil
}

func (g *Manager) promote(ctx context.Context, m catalog.Mirror, force bool) (err error) {
	var p *peer
	if !force {
		if p, err = g.dialer.peerOf(m); err != nil {
			return suggestForce(m, err)
		}
		defer p.close()
		if _, err := p.followerSide(ctx, m); err != nil {
			return err
		}
		if m.Role == catalog.MirrorFollower {
			err := g.catchUp(ctx, m, p, false) // Neither cluster is writable, so the backlog of versions must not delay this (MR12).
			g.recordOutcome(ctx, m, err)
			if err != nil {
				return err
			}
		}
	}
	return g.changeRole(ctx, m, catalog.MirrorPromoting, func(ctx context.Context, m catalog.Mirror) (func(*catalog.Mirror), error) {
		if m.Current().ID == "" {
			return nil, api.WithHint(fmt.Errorf("mirror %q has not received its first snapshot: %w", m.Name, atoll.ErrBusy), fmt.Sprintf("wait for it with %q", "atoll mirror sync "+m.Name))
		}
		if !force { // The check is repeated now that the other cluster would see this one promoting (MR5).
			theirs, err := p.followerSide(ctx, m)
			if err != nil {
				return nil, err
			}
			if theirs.Snapshot != "" && m.Snapshot(theirs.Snapshot).ID == "" {
				return nil, errBothChanged(m)
			}
		}
		_, err := g.align(ctx, m)
		if err == nil {
			err = g.buckets.activateKeys(ctx, m)
		}
		return func(m *catalog.Mirror) {
			setRole(m, catalog.MirrorSource)
			m.Bytes, m.Kept, m.Owners = 0, "", nil
		}, err
	})
}

// followerSide returns the other cluster's side of a mirror if that is a follower.
func (p *peer) followerSide(ctx context.Context, m catalog.Mirror) (*atollv1.Mirror, error) {
	theirs, err := p.side(ctx, m)
	if unanswered(err) {
		err = suggestForce(m, err)
	}
	if err == nil && theirs.Role != string(catalog.MirrorFollower) {
		err = api.WithHint(fmt.Errorf("promote mirror %q: remote %q has the role %.20s: %w", m.Name, p.remote.Name, theirs.Role, atoll.ErrBusy),
			fmt.Sprintf("run %q in that cluster first", "atoll mirror demote "+m.Name))
	}
	return theirs, err
}

func suggestForce(m catalog.Mirror, err error) error {
	return api.WithHint(err, fmt.Sprintf("if the other cluster is lost, %q goes on from the snapshot of %s, without later changes",
		"atoll mirror promote "+m.Name+" --force", m.Current().Time.UTC().Format(time.DateTime+" MST")))
}

// ResyncMirror implements MirrorService.
func (g *Manager) ResyncMirror(ctx context.Context, r *atollv1.ResyncMirrorRequest) (*atollv1.ResyncMirrorResponse, error) {
	m, err := g.find(ctx, r.Name, "")
	if err != nil {
		return nil, err
	}
	out := &atollv1.ResyncMirrorResponse{}
	if err = exceptVersions(g.sync(ctx, m, false)); err != nil { // sync finds out whether the mirror has diverged.
		if now, _ := g.find(ctx, m.Name, m.ID); now.Diverged {
			if out.Kept, err = g.keep(ctx, now); err == nil {
				err = exceptVersions(g.sync(ctx, now, false))
			}
		}
	}
	if err == nil {
		out.Mirror, err = g.describeCompared(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	return out, nil
}

// keep shows a follower's current snapshot to users, and then lets the source's replace it. It returns
// the name of the versions.
func (g *Manager) keep(ctx context.Context, m catalog.Mirror) (string, error) {
	current := m.Current()
	name := keptName(current.Time, current.ID)
	_, err := eachMedium(m, func(i int32) (held, error) {
		return g.step(ctx, m, &atollv1.StepMirrorRequest{Index: i, Keep: current.ID, KeepAs: name})
	})
	if err != nil {
		return "", err
	}
	_, err = g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		m.Kept, m.Diverged = current.ID, false
		return nil
	})
	return name, err
}
