package manage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// LogChange has a change of a medium's name, owner or settings repeated in its log, so that a restore of older
// metadata does not undo it. The change itself has succeeded, so a failure leads to a retry.
func (rs *Records) LogChange(ctx context.Context, rec catalog.Medium) {
	_, err := rs.LogRecord(ctx, &atollv1.LogRecordRequest{Name: rec.Name})
	rs.retryLogging(rec.ID, err)
}

// LogRename is LogChange at the primary, for a new name. A removal is in no log, so a medium that takes the name of
// one in the trash has to log that claim even if it was never written.
func (rs *Records) LogRename(ctx context.Context, rec catalog.Medium) {
	rs.LogChange(ctx, rec)
	ctx, cancel := context.WithTimeout(ctx, noteRecordTimeout)
	defer cancel()
	h, err := rs.cat.Head(ctx, rec.ID)
	if err != nil || h.Next > rec.Base() {
		return
	}
	if _, err := FindTrashed(ctx, rs.cat, "", rec.Name, ""); err == nil {
		rs.NoteRecord(ctx, rec)
	}
}

// LogRecord runs at the primary. A medium that was never written keeps occupying no space, and its first
// write logs the record. One that has a defect or a missing node stays closed, and the caller retries.
func (rs *Records) LogRecord(ctx context.Context, r *atollv1.LogRecordRequest) (*atollv1.LogRecordResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, noteRecordTimeout)
	defer cancel()
	return route.AtPrimary(ctx, rs.calls, r, func(rec catalog.Medium) (*atollv1.LogRecordResponse, error) {
		out := &atollv1.LogRecordResponse{}
		o := rs.media.Lookup(rec.ID)
		if o != nil {
			if err := o.Medium().RereadRecord(ctx); err != nil {
				return nil, err
			}
		}
		h, err := rs.cat.Head(ctx, rec.ID)
		if err != nil || h.Next <= rec.Base() {
			return out, err
		}
		if o != nil {
			o.Medium().NoteRecordSoon()
			return out, nil
		}
		if controller.Summarize(controller.DefectsOf(rs.cat.State(), rec.ID)).Grade == controller.Critical || !allAnswer(rs.cat.State(), h) {
			return nil, fmt.Errorf("log the record of %q: it has a defect, or a node is missing: %w", rec.Name, atoll.ErrUnavailable)
		}
		return out, rs.media.Borrow(ctx, rec, noteRecordTimeout, func(ctx context.Context, o *mediaset.Handle) error {
			if err := o.Medium().RereadRecord(ctx); err != nil { // Another caller may have opened it before the change.
				return err
			}
			return noteNow(ctx, o)
		})
	})
}

// allAnswer reports whether the nodes of the segments that a head names answer. If not, opening the medium
// could take long, and hold up the next command for it.
func allAnswer(st *catalog.State, h catalog.Head) bool {
	lacksNode := func(seg atoll.SegmentID) bool {
		return slices.ContainsFunc(st.CopysetOf(seg).Nodes, func(id atoll.NodeID) bool { return !st.Nodes[id].Up || st.Nodes[id].Report.Silent })
	}
	return (h.Manifest == nil || !lacksNode(h.Manifest.Seg)) &&
		!slices.ContainsFunc(h.Sealed, func(s catalog.Sealed) bool { return lacksNode(s.Seg) }) &&
		!slices.ContainsFunc(h.Unsealed, func(u catalog.Unsealed) bool { return lacksNode(u.Seg) })
}

// noteRecordTimeout bounds how long a call waits for NoteRecord.
const noteRecordTimeout = 3 * time.Second

// NoteRecord repeats a closed medium's record in its log, so that metadata from an earlier backup learn of the
// change. If that fails, it is retried.
func (rs *Records) NoteRecord(ctx context.Context, rec catalog.Medium) {
	ctx, cancel := context.WithTimeout(ctx, noteRecordTimeout)
	defer cancel()
	err := rs.media.Borrow(ctx, rec, noteRecordTimeout, noteNow)
	rs.retryLogging(rec.ID, err)
}

// noteNow repeats a medium's record in its log, unless that would wait for its minimum of replicas.
func noteNow(ctx context.Context, o *mediaset.Handle) error {
	if o.Medium().BelowMinimum() {
		return fmt.Errorf("log the record of %q: it is below its minimum of replicas: %w", o.Name(), atoll.ErrUnavailable)
	}
	return o.Medium().NoteRecord(ctx)
}
