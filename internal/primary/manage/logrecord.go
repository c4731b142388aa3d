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

// A medium's record, with its name, owner and settings, is in the catalog. A restore of an older metadata backup would
// undo its later changes, so the primary also writes a copy of the record into the medium's own log, where the restore
// finds it. For example, a volume gets another owner on Tuesday, and Monday's backup is restored on Wednesday: the catalog
// has the old owner, but the log has the new one, which counts.
//
// How a change reaches the log depends on the medium:
//
//	never written  Not now, so that it still takes no space. Its first write logs the record.
//	open           The medium writes the copy in the background.
//	closed         It is opened for the copy, and closed again.
//	unavailable    It stays closed, and logretry.go tries again later.

// logTimeout bounds how long a call waits for the copy of a record.
const logTimeout = 3 * time.Second

// LogChange has a medium's primary log its changed record. The change itself has succeeded, so a failure is not
// returned, but leads to a retry.
func (rs *Records) LogChange(ctx context.Context, rec catalog.Medium) {
	_, err := rs.LogRecord(ctx, &atollv1.LogRecordRequest{Name: rec.Name})
	rs.retryLogging(rec.ID, err)
}

// LogRename is LogChange at the primary, for a new name. A removal is in no log, so after a restore a medium from the trash
// would have its name again. One that has taken that name therefore logs it even if it was never written.
func (rs *Records) LogRename(ctx context.Context, rec catalog.Medium) {
	rs.LogChange(ctx, rec)
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	h, err := rs.cat.Head(ctx, rec.ID)
	if err != nil || wasWritten(rec, h) {
		return
	}
	if _, err := FindTrashed(ctx, rs.cat, "", rec.Name, ""); err == nil {
		rs.LogClosed(ctx, rec)
	}
}

// LogRecord logs a medium's record at its primary. It returns ErrUnavailable if the medium is closed and may not open.
func (rs *Records) LogRecord(ctx context.Context, r *atollv1.LogRecordRequest) (*atollv1.LogRecordResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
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
		if err != nil || !wasWritten(rec, h) {
			return out, err
		}
		if o != nil {
			o.Medium().NoteRecordSoon()
			return out, nil
		}
		if controller.Summarize(controller.DefectsOf(rs.cat.State(), rec.ID)).Grade == controller.Critical || !nodesAnswer(rs.cat.State(), h) {
			return nil, fmt.Errorf("log the record of %q: it has a defect, or a node is missing: %w", rec.Name, atoll.ErrUnavailable)
		}
		return out, rs.media.Borrow(ctx, rec, logTimeout, func(ctx context.Context, o *mediaset.Handle) error {
			if err := o.Medium().RereadRecord(ctx); err != nil { // Another caller may have opened it before the change.
				return err
			}
			return logNow(ctx, o)
		})
	})
}

// wasWritten reports whether a medium has ever had a segment of its own.
func wasWritten(rec catalog.Medium, h catalog.Head) bool { return h.Next > rec.Base() }

// nodesAnswer reports whether the nodes of the segments that a head names answer. If not, opening the medium
// could take long, and hold up the next command for it.
func nodesAnswer(st *catalog.State, h catalog.Head) bool {
	lacksNode := func(seg atoll.SegmentID) bool {
		return slices.ContainsFunc(st.CopysetOf(seg).Nodes, func(id atoll.NodeID) bool { return !st.Nodes[id].Up || st.Nodes[id].Report.Silent })
	}
	return (h.Manifest == nil || !lacksNode(h.Manifest.Seg)) &&
		!slices.ContainsFunc(h.Sealed, func(s catalog.Sealed) bool { return lacksNode(s.Seg) }) &&
		!slices.ContainsFunc(h.Unsealed, func(u catalog.Unsealed) bool { return lacksNode(u.Seg) })
}

// LogClosed opens a closed medium here and logs its record, even if it was never written. A failure leads to a retry.
func (rs *Records) LogClosed(ctx context.Context, rec catalog.Medium) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	err := rs.media.Borrow(ctx, rec, logTimeout, logNow)
	rs.retryLogging(rec.ID, err)
}

// logNow logs an open medium's record, unless that would wait for its minimum of replicas.
func logNow(ctx context.Context, o *mediaset.Handle) error {
	if o.Medium().BelowMinimum() {
		return fmt.Errorf("log the record of %q: it is below its minimum of replicas: %w", o.Name(), atoll.ErrUnavailable)
	}
	return o.Medium().NoteRecord(ctx)
}
