package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// What is found wrong with a medium is recorded in the catalog as a defect, so that it stays
// known when the medium is closed. The primary of an open medium keeps its defects up to
// date; the leader opens closed ones until theirs are gone.

const (
	// defectWrites limits a server's defect updates in one pass, because each is sent to all servers.
	defectWrites = 32
	// namedFailures is how many failed media a server names; the rest is counted.
	namedFailures = 5
	// repairedNote is how long status mentions that a check has repaired a medium.
	repairedNote = 24 * time.Hour
	// The leader looks at a defect again after defectRetry, doubled each time up to defectRetryMax, and
	// immediately when the set of nodes that are up changes.
	defectRetry    = 2 * time.Second
	defectRetryMax = time.Minute
	// unverifiedRetry replaces defectRetry for media whose last writes are unconfirmed: an attempt to open one
	// gets in the way of an operator who is recovering it.
	unverifiedRetry = 30 * time.Second
	// defectTimeout bounds how long the leader keeps a medium open for one repair.
	defectTimeout = 15 * time.Second
)

// knownDefects returns the defects of a state, corrected by what this server knows already.
func (s *Monitor) knownDefects(st *catalog.State) map[catalog.DefectKey]catalog.Defect {
	all := map[catalog.DefectKey]catalog.Defect{}
	maps.Copy(all, st.Defects)
	maps.Copy(all, s.volumes.UnrecordedDefects())
	maps.DeleteFunc(all, func(k catalog.DefectKey, _ catalog.Defect) bool {
		return k.Code == catalog.DefectInDoubt && s.volumes.IsPrimary(k.Medium)
	})
	return all
}

// checkOpenMedia collects the media that are down at this server, and open ones whose index
// has failed.
func (s *Monitor) checkOpenMedia(context.Context) {
	found := s.volumes.MediaProblems()
	for _, o := range s.volumes.Handles() {
		if err := o.Slot().Err(); err != nil && !errors.Is(err, atoll.ErrClosed) {
			found = append(found, catalog.Problem{
				Code: "medium-failed", Severity: catalog.SeverityCritical, Object: o.Name(), Private: true, Text: fmt.Sprintf("%q cannot be used: %v", o.Name(), err),
				Fix: fmt.Sprintf(`it is reopened automatically; fix the other problems first, then "atoll verify %s"`, catalog.Operand(o.Name())),
			})
		}
	}
	slices.SortStableFunc(found, func(a, b catalog.Problem) int { return cmp.Compare(a.Object, b.Object) })
	found = slices.CompactFunc(found, func(a, b catalog.Problem) bool { return a.Object == b.Object })
	for i := range found {
		found[i].Text, _, _ = strings.Cut(found[i].Text, "\n")
	}
	if more := len(found) - namedFailures; more > 0 {
		host := s.session().Process().Host
		rest := catalog.Problem{
			Code: "medium-failed", Severity: catalog.SeverityCritical, Object: "on " + host,
			Text: fmt.Sprintf("further media that cannot be used on %s: %d", host, more), Fix: `fix the other problems first, then "atoll check"`,
		}
		if !slices.ContainsFunc(found[namedFailures:], func(p catalog.Problem) bool { return p.Code != "medium-stalled" }) {
			rest.Code, rest.Fix = "medium-stalled", found[namedFailures].Fix
			rest.Text = fmt.Sprintf("further media that cannot be written on %s: %d", host, more)
		}
		found = append(found[:namedFailures], rest)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.media = found
}

// updateDefects brings the defects of a medium that is open here up to date, and reports
// whether it wrote to the catalog.
func (s *Monitor) updateDefects(ctx context.Context, o *mediaset.Handle, incomplete bool) (wrote bool, err error) {
	for _, code := range []catalog.DefectCode{catalog.DefectInDoubt, catalog.DefectIncomplete} {
		key := catalog.DefectKey{Medium: o.ID(), Code: code}
		_, recorded := s.cat.State().Defects[key]
		switch is := code == catalog.DefectIncomplete && incomplete; {
		case is == recorded:
			continue
		case is:
			err = s.cat.SetDefect(ctx, key, mediaset.NewDefect(o.Medium().Info(), ""))
		default:
			err = s.cat.ClearDefect(ctx, key)
		}
		wrote = true
		if err != nil {
			break
		}
	}
	return wrote, err
}

// RecordCheck records what a check has found. Only a check that read everything clears earlier findings.
func (s *Monitor) RecordCheck(ctx context.Context, rec catalog.Medium, readAll bool, r *atollv1.CheckVolumeResponse) (err error) {
	key := func(code catalog.DefectCode) catalog.DefectKey { return catalog.DefectKey{Medium: rec.ID, Code: code} }
	set := func(code catalog.DefectCode, level, detail string) {
		s.note(ctx, catalog.Event{Kind: "medium", Level: level, Object: rec.Name, MediumKind: rec.Kind, Text: "was checked: " + detail})
		err = errors.Join(err, s.cat.SetDefect(ctx, key(code), mediaset.NewDefect(rec, detail)))
	}
	unset := func(codes ...catalog.DefectCode) {
		for _, code := range codes {
			err = errors.Join(err, s.cat.ClearDefect(ctx, key(code)))
		}
	}
	switch {
	case len(r.Problems) > 0 && readAll:
		set(catalog.DefectDamaged, "error", r.Problems[0])
		unset(catalog.DefectInconsistent)
	case len(r.Problems) > 0:
		set(catalog.DefectInconsistent, "warn", r.Problems[0])
	case readAll && len(r.Unchecked) == 0:
		s.volumes.ForgetDamage(rec.ID)
		unset(catalog.DefectDamaged, catalog.DefectInconsistent)
	}
	if r.RepairedBytes > 0 {
		set(catalog.DefectRepaired, "warn", atoll.FormatSize(r.RepairedBytes)+" of damaged replicas were rewritten")
	} else if readAll && len(r.Unchecked) == 0 {
		unset(catalog.DefectRepaired)
	}
	return err
}

// defectMaintainer maintains the defect records at the leader. One goroutine uses it.
type defectMaintainer struct {
	s     *Monitor
	up    []atoll.NodeID // These nodes were up at the last step.
	retry map[catalog.DefectKey]backoff
}

// backoff is when to try again, and the pauses after that.
type backoff struct {
	at     time.Time
	pauses retry.Backoff
}

func (t *defectMaintainer) step(ctx context.Context) {
	s := t.s
	st := s.cat.State()
	if !s.leads() || len(st.Defects) == 0 || st.Restored != nil {
		t.retry = nil
		return
	}
	up := upNodes(st)
	changed := t.retry != nil && !slices.Equal(up, t.up)
	old := t.retry
	t.up, t.retry = up, map[catalog.DefectKey]backoff{}
	for key := range st.Defects {
		r, known := old[key]
		if !known || changed {
			r = backoff{pauses: retry.NewBackoff(defectRetry, defectRetryMax)}
		}
		if !known && !changed && key.Code == catalog.DefectInDoubt {
			r = backoff{time.Now().Add(unverifiedRetry), retry.NewBackoff(unverifiedRetry, defectRetryMax)}
		}
		t.retry[key] = r
	}
	for key, r := range t.retry {
		d, still := s.cat.State().Defects[key]
		if ctx.Err() != nil || !s.leads() || !slices.Equal(up, upNodes(s.cat.State())) {
			return
		}
		if !still || time.Now().Before(r.at) {
			continue
		}
		if err := t.maintain(ctx, key, d); err != nil && ctx.Err() == nil {
			s.log.Debug("defect remains; retrying", "medium", key.Medium, "code", key.Code, "err", err)
		}
		r.at = time.Now().Add(r.pauses.Next())
		t.retry[key] = r
	}
}

// upNodes lists the nodes that answer and take writes.
func upNodes(st *catalog.State) (up []atoll.NodeID) {
	for id, n := range st.Nodes {
		if disks.Condition(n) == "up" {
			up = append(up, id)
		}
	}
	slices.Sort(up)
	return up
}

// maintain drops an obsolete defect, updates the medium's name in it, and opens a closed medium if that may
// clear the defect.
func (t *defectMaintainer) maintain(ctx context.Context, key catalog.DefectKey, d catalog.Defect) error {
	s := t.s
	if key.Code == catalog.DefectUnclaimed { // The search for unclaimed segments maintains it.
		return nil
	}
	rec, err := s.cat.Medium(ctx, key.Medium)
	gone := errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State == catalog.MediumDeleting
	if gone || key.Code == catalog.DefectRepaired && time.Since(d.Since) > repairedNote {
		return s.cat.ClearDefect(ctx, key)
	}
	if err != nil {
		return err
	}
	if now := mediaset.NewDefect(rec, ""); now.Name != d.Name || now.Removed != d.Removed {
		d.Name, d.Removed = now.Name, now.Removed
		if err := s.cat.SetDefect(ctx, key, d); err != nil {
			return err
		}
	}
	if controller.NeverOpens(s.cat.State(), rec.ID) { // An attempt would only get in the way of its deletion.
		return nil
	}
	switch key.Code {
	case catalog.DefectInDoubt:
	case catalog.DefectIncomplete:
		if !s.nodes.Whole(rec.Policy) {
			return nil
		}
	default:
		return nil
	}
	if primary, err := s.volumes.PrimaryOf(ctx, rec.ID); err != nil || primary != nil || s.volumes.Has(rec.ID) || s.volumes.IsForced(rec.ID) {
		return err // The medium's primary handles the defect.
	}
	return s.volumes.Borrow(ctx, rec, defectTimeout, func(ctx context.Context, o *mediaset.Handle) error {
		for {
			if incomplete, _, err := s.keepReplicas(ctx, o); err != nil || !incomplete || key.Code != catalog.DefectIncomplete {
				return err
			}
			if err := retry.Sleep(ctx, 250*time.Millisecond); err != nil {
				return err
			}
		}
	})
}
