package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// This file has the decisions of a reconciliation that the operator should review: which medium keeps a
// name, and which was probably deleted. Each can be undone, and each step may be repeated.

// trashSource marks the media that a reconciliation has moved to the trash.
const trashSource = "recovery"

// putRecord enters a record from a medium's log, with the schedule that it names.
func (c *comparer) putRecord(ctx context.Context, logged catalog.Medium) (catalog.Medium, error) {
	rec, err := c.w.cat.PutFoundMedium(ctx, logged)
	if err == nil && rec.State == catalog.MediumLive && rec.Name != logged.Name {
		err = c.w.cat.AddFinding(ctx, catalog.Finding{Code: catalog.FindingRenamed, Medium: rec.ID, Name: logged.Name})
	}
	if err != nil {
		return rec, err
	}
	return rec, c.w.cat.SetSchedule(ctx, rec.ID, settings.Of(rec).Schedule)
}

// holderOf returns the medium that has a name, or the name of a directory above it.
func (c *comparer) holderOf(ctx context.Context, name string) (catalog.Medium, error) {
	for {
		m, err := c.w.cat.MediumByName(ctx, name)
		if name = catalog.ParentPath(name); name == "" || !errors.Is(err, atoll.ErrNotExist) {
			return m, err
		}
	}
}

// freeName renames the medium that holds the name in f's record, if that record is the newer claim. No two
// media held one name at the same time, so the other had been renamed or removed by then.
func (c *comparer) freeName(ctx context.Context, st *catalog.State, f medium.Found, found map[atoll.MediumID]medium.Found) error {
	newerThanBackup := func(f medium.Found) bool {
		return f.Record != nil && st.Restored.Precedes(f.RecordGeneration, f.RecordRev)
	}
	if !newerThanBackup(f) || f.Record.State != catalog.MediumLive {
		return nil
	}
	holder, err := c.holderOf(ctx, f.Record.Name)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && holder.ID == f.Record.ID {
		return nil
	}
	if err != nil {
		return err
	}
	rival := found[holder.ID]
	if hasOtherName := newerThanBackup(rival) && rival.Record.Name != holder.Name; !hasOtherName {
		if cmp.Or(cmp.Compare(rival.RecordGeneration, f.RecordGeneration), cmp.Compare(rival.RecordRev, f.RecordRev)) > 0 {
			return nil
		}
		if err := c.w.cat.AddFinding(ctx, catalog.Finding{Code: catalog.FindingRenamed, Medium: holder.ID, Name: holder.Name}); err != nil {
			return err
		}
	}
	_, err = c.w.cat.YieldName(ctx, holder)
	return err
}

// trashDeleted moves the live media to the trash that were probably deleted after the backup. Left in
// place, they would fail to open. Their heads stay, in case the data is on a node that returns.
func (c *comparer) trashDeleted(ctx context.Context, st *catalog.State, inv *inventory) error {
	var absent []catalog.Medium
	err := c.w.cat.EachRecord(ctx, func(m catalog.Medium) error {
		if len(inv.media[m.ID]) == 0 {
			absent = append(absent, m)
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(absent, func(a, b catalog.Medium) int { return cmp.Compare(len(a.Ancestors), len(b.Ancestors)) })
	deleted := map[atoll.MediumID]bool{}
	for _, m := range absent {
		h, err := c.w.cat.Head(ctx, m.ID)
		if err != nil && !errors.Is(err, atoll.ErrCorrupt) && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
		// A parent's segments outlast its clones.
		deleted[m.ID] = listedNodeHeld(st, inv, h) || m.Parent != nil && deleted[m.Parent.Medium]
		if deleted[m.ID] && m.State == catalog.MediumLive {
			if err := c.moveToTrash(ctx, st, m); err != nil {
				return fmt.Errorf("medium %v: %w", m.ID, err)
			}
		}
	}
	return nil
}

// listedNodeHeld reports whether a head names written data that was on a node of the inventory. If all its
// nodes are gone, the medium is lost and not deleted.
func listedNodeHeld(st *catalog.State, inv *inventory, h catalog.Head) bool {
	listed := func(seg atoll.SegmentID) bool {
		return slices.ContainsFunc(st.CopysetOf(seg).Nodes, func(id atoll.NodeID) bool { return inv.nodes[id] })
	}
	return h.Manifest != nil && listed(h.Manifest.Seg) ||
		slices.ContainsFunc(h.Sealed, func(s catalog.Sealed) bool { return s.Length > 0 && listed(s.Seg) })
}

func (c *comparer) moveToTrash(ctx context.Context, st *catalog.State, m catalog.Medium) error {
	if err := c.w.cat.AddFinding(ctx, catalog.Finding{Code: catalog.FindingDeleted, Medium: m.ID, Name: m.Name}); err != nil {
		return err
	}
	for key := range st.Defects { // An attempt to repair it would fail.
		if key.Medium == m.ID {
			if err := c.w.cat.ClearDefect(ctx, key); err != nil {
				return err
			}
		}
	}
	_, err := c.w.cat.TrashMedium(ctx, m.WithoutObjectLock(), catalog.Trash{Expires: st.Restored.At.Add(trashAfterRestore), Source: trashSource})
	if errors.Is(err, atoll.ErrBusy) { // A running server has it open. One medium must not keep the others closed.
		return nil
	}
	if err == nil {
		c.w.log.Warn("medium moved to the trash: no node holds any of it", "medium", m.ID, "name", m.Name)
	}
	return err
}

// noteRecovery records the events of a reconciliation that has ended.
func (w *Worker) noteRecovery(ctx context.Context, findings []catalog.Finding) {
	for _, f := range findings {
		p := controller.FindingProblem(f)
		w.note(ctx, catalog.Event{Kind: "medium", Level: "warn", Object: f.Name, Related: f.Substitute, Text: p.Text + "; " + p.Fix})
	}
	w.note(ctx, catalog.Event{Kind: "controller", Level: "warn", Text: `retention, schedules and expiry delete nothing until "atoll cluster resume"`})
}

// reviewFindings takes the findings that the operator has dealt with out of status.
func (w *Worker) reviewFindings(ctx context.Context) error {
	if r := w.cat.State().Recovery; r == nil || len(r.Findings) == 0 {
		return nil
	}
	_, err := w.cat.ReviewFindings(ctx)
	return err
}
