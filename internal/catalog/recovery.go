package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const keyRecovery = statePrefix + "recovery"

// Recovery is what a reconciliation leaves for the operator to review. The settings may have gone back in
// time, so nothing is deleted because of them while the record exists.
type Recovery struct {
	Taken time.Time `json:"taken"` // The restored metadata is of this time.
	// Nodes has the nodes that the reconciliation knew. Any other up to LastNode joined before the restore.
	Nodes    []atoll.NodeID `json:"nodes,omitempty"`
	LastNode atoll.NodeID   `json:"lastNode,omitempty"`
	Findings []Finding      `json:"findings,omitempty"`
}

// FindingCode says what a reconciliation did to a medium. It is the Code of the Problem that shows it.
type FindingCode string

// These are the findings of a reconciliation.
const (
	FindingRenamed FindingCode = "name-conflict"           // The medium has a substitute for its name, which is taken.
	FindingDeleted FindingCode = "medium-probably-deleted" // The medium is in the trash, because no node holds any of it.
)

// MaxFindings bounds the findings of one code: every server keeps them all in memory.
const MaxFindings = 200

// Finding is a decision of a reconciliation about one medium.
type Finding struct {
	Code       FindingCode    `json:"code"`
	Medium     atoll.MediumID `json:"medium"`
	Name       string         `json:"name"`                 // The medium had this name.
	Substitute string         `json:"substitute,omitempty"` // It has this name instead (FindingRenamed only).
}

// DeletionPaused reports whether retention, schedules and expiry must delete nothing. That is so from
// the start of a reconciliation until ResumeDeletion.
func (s *State) DeletionPaused() bool { return s.Restored != nil || s.Recovery != nil }

// MissedNodes returns the nodes that had joined before the last restore, but that its reconciliation did not know of.
func (s *State) MissedNodes() (missed []atoll.NodeID) {
	if s.Recovery == nil {
		return nil
	}
	for id, n := range s.Nodes {
		if id <= s.Recovery.LastNode && n.State != NodeRemoved && !slices.Contains(s.Recovery.Nodes, id) {
			missed = append(missed, id)
		}
	}
	slices.Sort(missed)
	return missed
}

// recoveryAfter returns the record with which a reconciliation ends. It keeps the findings so far.
func (c *Reconciler) recoveryAfter(restored, recovery, lastNode KeyValue) (r Recovery, err error) {
	var from Restored
	err = errors.Join(decode(restored, &from), decodeOptional(recovery, &r), decodeOptional(lastNode, &r.LastNode))
	r.Taken, r.Nodes = from.Taken, slices.Sorted(maps.Keys(c.State().Nodes))
	return r, err
}

// AddFinding records a finding while State.Restored stands, unless there are MaxFindings of its code. Call it
// before the change that it describes, so that an interrupted reconciliation loses none, and ReviewFindings afterwards.
func (c *Reconciler) AddFinding(ctx context.Context, f Finding) error {
	_, err := c.changeRecord(ctx, keyRecovery, []string{keyRestored}, func(r *Recovery, _ bool) (bool, error) {
		r.Findings = slices.DeleteFunc(r.Findings, func(old Finding) bool { return old.Code == f.Code && old.Medium == f.Medium })
		others := 0
		for _, old := range r.Findings {
			if old.Code == f.Code {
				others++
			}
		}
		r.Findings = append(r.Findings, f)
		return others < MaxFindings, nil
	})
	return wrapf(err, "record %s of medium %v", f.Code, f.Medium)
}

// ReviewFindings drops the findings that no longer apply to their media, fills in the substitute names, and returns the rest.
func (c *Reconciler) ReviewFindings(ctx context.Context) ([]Finding, error) {
	r, err := c.changeRecord(ctx, keyRecovery, nil, func(r *Recovery, _ bool) (bool, error) {
		if len(r.Findings) == 0 {
			return false, nil
		}
		var ids []atoll.MediumID
		for _, f := range r.Findings {
			ids = append(ids, f.Medium)
		}
		media, err := c.media.MediaOf(ctx, ids)
		before := r.Findings
		r.Findings = nil
		for _, f := range before {
			m := media[f.Medium]
			renamed := f.Code == FindingRenamed && m.State == MediumLive && m.HasSubstituteFor(f.Name)
			if renamed {
				f.Substitute = m.Name
			}
			if renamed || f.Code == FindingDeleted && m.State == MediumTrashed {
				r.Findings = append(r.Findings, f)
			}
		}
		return !slices.Equal(before, r.Findings), err
	})
	if err != nil {
		return nil, fmt.Errorf("review the findings of the last restore: %w", err)
	}
	return r.Findings, nil
}

// ResumeDeletion removes the Recovery, if there is one. It returns ErrUnavailable during a reconciliation.
func (c *Reconciler) ResumeDeletion(ctx context.Context) error {
	ctx, done := bound(ctx)
	defer done()
	res, ok, err := c.commit(ctx, "", Txn{If: []Cmp{{Key: keyRestored}}, Then: []Op{{Key: keyRecovery, Delete: true}}, Read: []string{keyRestored}})
	if err == nil && !ok {
		err = (&State{Restored: &Restored{}}).Reconciled()
	}
	if err != nil {
		return fmt.Errorf("resume deletion: %w", err)
	}
	if c.State().Recovery != nil {
		c.await(ctx, res.Rev)
	}
	return nil
}
