package health

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const (
	// The leader reads the records of all media when the active nodes or the wanted numbers
	// of replicas change, else every auditMixed while there are several such numbers or
	// any erasure code or disk class, else every auditRest.
	auditMixed = time.Minute
	auditRest  = 10 * time.Minute
	// keeperPass bounds one pass of KeepAllReplicas.
	keeperPass = 10 * time.Second
)

// ReplicaAudit is the leader's part of the controller's rule D9: it raises the policies of
// media, and keeps the lists of wanted numbers of replicas and of codes exact. One goroutine uses it.
type ReplicaAudit struct {
	s    *Monitor
	seen string // seen holds the inputs of the last whole audit.
	next time.Time
}

// NewReplicaAudit returns an audit that has seen nothing yet.
func NewReplicaAudit(s *Monitor) *ReplicaAudit { return &ReplicaAudit{s: s} }

// step audits the media if this server leads and it is time.
func (a *ReplicaAudit) step(ctx context.Context) error {
	s := a.s
	st := s.cat.State()
	if !s.leads() || st.Restored != nil {
		a.seen = ""
		return nil
	}
	inputs := fmt.Sprint(controller.DefaultCopies(st, 0), st.Copies, st.Codes, st.Classes)
	if inputs == a.seen && time.Now().Before(a.next) {
		return nil
	}
	if err := a.Run(ctx, st); err != nil {
		return err
	}
	a.seen, a.next = inputs, time.Now().Add(auditRest)
	if len(st.Copies) > 1 || len(st.Codes)+len(st.Classes) > 0 {
		a.next = time.Now().Add(auditMixed)
	}
	return nil
}

// Run audits all media once.
func (a *ReplicaAudit) Run(ctx context.Context, st *catalog.State) error {
	s := a.s
	media, err := naming.AllMedia(ctx, s.cat)
	if err != nil {
		return err
	}
	byID := make(map[atoll.MediumID]catalog.Medium, len(media))
	for _, m := range media {
		byID[m.ID] = m
	}
	revised, wanted := map[atoll.MediumID]catalog.Policy{}, map[int]bool{}
	for _, m := range media {
		origin := m
		if len(m.Ancestors) > 0 && byID[m.Ancestors[0].Medium].ID != 0 {
			origin = byID[m.Ancestors[0].Medium]
		}
		p := controller.RevisedPolicy(st, m, origin, s.opts.Replicas)
		wanted[p.Replicas] = true
		if p != m.Policy {
			revised[m.ID] = p
		}
	}
	// The wanted replica counts are written before the policies. Status reports a policy that is due to rise
	// and a copyset of an unwanted size, and must report one of them at every moment. A medium created
	// meanwhile may rely on a count that is removed here; the removal starts another audit, which restores
	// it.
	for n := 1; n <= atoll.MaxCopies; n++ {
		if st.Copies[n] != wanted[n] {
			if err := s.cat.SetCopiesWanted(ctx, n, wanted[n]); err != nil {
				return err
			}
		}
	}
	for id, p := range revised {
		old := byID[id].Policy
		// Where copysets of the old size stay, the medium's primary has to move the data.
		moves := p.Replicas > old.Replicas && (wanted[old.Replicas] || st.DataShards(old.Replicas) > 0)
		if err := a.revise(ctx, id, old, p, moves); err != nil {
			return err
		}
	}
	return errors.Join(a.reviseCodes(ctx, st, media), a.reviseClasses(ctx, st, media), a.reviseClones(ctx, st, byID))
}

// reviseClasses makes the catalog list exactly what media ask of disk classes.
func (a *ReplicaAudit) reviseClasses(ctx context.Context, st *catalog.State, media []catalog.Medium) error {
	needed := map[catalog.ClassNeed]bool{}
	for _, m := range media {
		for _, need := range m.Policy.ClassNeeds() {
			needed[need] = true
		}
	}
	return reviseSet(ctx, st.Classes, needed, a.s.cat.SetClassNeeded)
}

// reviseSet calls set for each key in which recorded and wanted differ.
func reviseSet[K comparable](ctx context.Context, recorded, wanted map[K]bool, set func(context.Context, K, bool) error) error {
	keys := maps.Clone(wanted)
	maps.Copy(keys, recorded)
	for key := range keys {
		if recorded[key] != wanted[key] {
			if err := set(ctx, key, wanted[key]); err != nil {
				return err
			}
		}
	}
	return nil
}

// reviseCodes makes the catalog list exactly the codes that media want or may hold shards of. Health checks
// and node removal depend on that list.
func (a *ReplicaAudit) reviseCodes(ctx context.Context, st *catalog.State, media []catalog.Medium) error {
	wanted := map[catalog.Code]bool{}
	for _, m := range media {
		if code := m.Policy.SealedCode(); code.Data > 0 {
			wanted[code] = true
		}
		for _, code := range m.FormerCodes {
			wanted[code] = true
		}
	}
	return reviseSet(ctx, st.Codes, wanted, a.s.cat.SetCodeWanted)
}

// revise changes a medium's policy from old to p. It returns ErrConflict if the policy has changed.
func (a *ReplicaAudit) revise(ctx context.Context, id atoll.MediumID, old, p catalog.Policy, moves bool) error {
	s := a.s
	rec, err := s.cat.Medium(ctx, id)
	switch {
	case errors.Is(err, atoll.ErrNotExist):
		return nil
	case err != nil:
		return err
	case rec.Policy != old:
		return fmt.Errorf("revise the policy of medium %v: %w", id, atoll.ErrConflict)
	}
	if moves { // The defect is recorded first, so that a crash cannot hide that data must move.
		if err := s.cat.SetDefect(ctx, catalog.DefectKey{Medium: id, Code: catalog.DefectIncomplete}, mediaset.NewDefect(rec, "")); err != nil {
			return err
		}
	}
	settings.ReplacePolicy(&rec, p)
	if _, err := s.cat.UpdateMedium(ctx, rec); err != nil || p.Replicas == old.Replicas {
		return err
	}
	s.note(ctx, catalog.Event{Kind: "medium", Object: rec.Name, MediumKind: rec.Kind, Text: fmt.Sprintf("gets %d replicas instead of %d, as nodes have joined", p.Replicas, old.Replicas)})
	return nil
}

// KeepAllReplicas runs on every server. For the media that are open here it picks up raised policies, has
// data with too few replicas moved, and records which are incomplete.
func (s *Monitor) KeepAllReplicas(ctx context.Context) {
	if !s.session().Valid() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keeperPass)
	defer cancel()
	err, writes := s.volumes.RecordDefects(ctx, defectWrites), 0
	for _, o := range s.volumes.Handles() {
		if writes >= defectWrites || ctx.Err() != nil {
			break
		}
		if !o.Medium().Serves() {
			continue
		}
		_, wrote, kerr := s.keepReplicas(ctx, o)
		if err = errors.Join(err, kerr); wrote {
			writes++
		}
	}
	if err != nil {
		s.log.Debug("defects of media not recorded; retrying", "err", err)
	}
}

// keepReplicas does the work of KeepAllReplicas for one medium. It reports whether the medium is incomplete,
// and whether it wrote to the catalog.
func (s *Monitor) keepReplicas(ctx context.Context, o *mediaset.Handle) (incomplete, wrote bool, err error) {
	if p := o.Medium().Info().Policy; s.mayRise(p) {
		rec, err := s.cat.Medium(ctx, o.ID())
		if err != nil || rec.Policy == p { // The leader has not reached this medium yet.
			return true, false, err
		}
		if err := o.Medium().Update(ctx, func(*catalog.Medium) {}); err != nil { // The empty update reloads the record.
			return true, false, err
		}
	}
	gone := func(code catalog.Code) bool { return !o.Medium().HoldsCode(code) }
	if slices.ContainsFunc(o.Medium().Info().FormerCodes, gone) {
		err := o.Medium().Update(ctx, func(m *catalog.Medium) { m.FormerCodes = slices.DeleteFunc(slices.Clone(m.FormerCodes), gone) })
		if err != nil {
			return false, false, err
		}
	}
	short := o.Medium().Shortfall()
	if wrote, err = s.updateDefects(ctx, o, short.Any()); err != nil || short.Narrow == 0 || !s.nodes.Whole(o.Medium().Info().Policy) {
		return short.Any(), wrote, err
	}
	if short.Recent > 0 {
		err = o.Volume().Checkpoint(ctx)
	}
	o.Volume().Reclaim()
	return true, wrote, err
}

// mayRise reports whether the leader is going to raise a policy, or has yet to judge it.
func (s *Monitor) mayRise(p catalog.Policy) bool {
	st := s.cat.State()
	return p.Replicas < catalog.DefaultReplicas && !p.NeedsShards() && p.Origin != catalog.OriginChosen &&
		p.Replicas < min(controller.DefaultCopies(st, 0), controller.DefaultCopies(st, LeaderReplicas(st)))
}

// LeaderReplicas returns the leader's --replicas, 0 if it has none. The leader raises
// policies by its own setting, so every server has to expect the same.
func LeaderReplicas(st *catalog.State) int {
	return st.Processes[st.Leaders[member.ControllerRole]].Copies
}
