package service

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// This file has the calls for a medium whose current state is mediaset.Unopenable. The argument
// cause is the error of opening it.

func (svc *volumeService) SalvageVolume(ctx context.Context, r *atollv1.SalvageVolumeRequest) (*atollv1.SalvageVolumeResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.SalvageVolumeResponse, error) {
		cause := tryOpen(ctx, svc.media, rec)
		if cause == nil {
			return svc.salvageOpen(ctx, rec, r.DryRun)
		}
		if !mediaset.Unopenable(cause) || mediaset.Receiving(rec) {
			return nil, cause
		}
		loss, err := svc.media.Salvage(ctx, rec, r.DryRun)
		if err != nil {
			return nil, naming.Named(err, rec)
		}
		out := &atollv1.SalvageVolumeResponse{Losses: describeLoss(loss)}
		if r.DryRun { // It does not read the map.
			out.Losses = append(out.Losses, "all writes since its last checkpoint, but only if they changed a damaged part of its map")
			return out, nil
		}
		noteLoss(ctx, svc.note, rec, out.Losses)
		if err := tryOpen(ctx, svc.media, rec); err != nil {
			out.OpenError = err.Error()
		}
		return out, nil
	})
}

// salvageOpen is SalvageVolume for a medium that opens.
func (svc *volumeService) salvageOpen(ctx context.Context, rec catalog.Medium, dryRun bool) (*atollv1.SalvageVolumeResponse, error) {
	o, err := svc.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	loss, err := o.Medium().SalvageRemaps(ctx, dryRun)
	if err != nil {
		return nil, naming.Named(err, rec)
	}
	if loss.DataBytes == 0 {
		return nil, api.WithHint(fmt.Errorf("%s opens, and needs no salvage: %w", naming.Called(rec), atoll.ErrInvalid),
			`to get past damaged data, pass --allow-holes to "atoll cp" or an export`)
	}
	out := &atollv1.SalvageVolumeResponse{Losses: describeLoss(loss)}
	if !dryRun {
		noteLoss(ctx, svc.note, rec, out.Losses)
	}
	return out, nil
}

// tryOpen opens a medium, which also tells status whether that works.
func tryOpen(ctx context.Context, media *mediaset.Set, rec catalog.Medium) error {
	o, err := media.Acquire(ctx, rec)
	if err == nil {
		o.Release()
	}
	return err
}

func describeLoss(loss medium.Loss) (lines []string) {
	if loss.FellBack {
		lines = append(lines, "its newest manifest: deleted versions may return, changes of their names and protection may be undone, and writes or restores that failed may take effect")
	}
	if loss.Clones > 0 {
		lines = append(lines, fmt.Sprintf("the data that it shares with the clones of its latest versions (%d)", loss.Clones))
	}
	if loss.Truncated {
		line := "the last writes and the versions among them, from the first damage in the log on"
		if loss.LogBytes > atoll.BlockSize {
			line += fmt.Sprintf(": about %s or more", atoll.HumanSize(loss.LogBytes))
		}
		lines = append(lines, line)
	}
	if loss.DataBytes > 0 {
		lines = append(lines, fmt.Sprintf("about %s of older data or of its map; reads that need it fail", atoll.HumanSize(loss.DataBytes)))
	}
	return lines
}

func noteLoss(ctx context.Context, note func(context.Context, catalog.Event), rec catalog.Medium, losses []string) {
	if len(losses) > 0 {
		note(ctx, catalog.Event{Kind: "medium", Level: "warn", Text: "salvaged without " + strings.Join(losses, "; "), Object: rec.Name, MediumKind: rec.Kind})
	}
}

// versionError is the error for a version of an unopenable medium that does not open either. It may
// exist in the part of the log that cannot be read.
func versionError(err, cause error) error {
	if errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("%v; %w", err, cause)
	}
	return err
}

// cloneUnopenable clones a version without opening its medium.
func (svc *versionService) cloneUnopenable(ctx context.Context, rec catalog.Medium, spec medium.VersionSpec, r *atollv1.CloneVersionRequest, cause error) (catalog.Medium, error) {
	m, err := newClone(rec, rec, r)
	if err != nil {
		return m, err
	}
	view, err := medium.OpenView(ctx, svc.media.MediumOptions(), rec.ID, spec)
	if err != nil {
		return m, versionError(err, cause)
	}
	defer func() { _ = view.Close(context.WithoutCancel(ctx)) }() // The session retries.
	return view.Clone(ctx, m)
}

// diffUnopenable is Diff between versions, without opening their medium.
func (svc *versionService) diffUnopenable(ctx context.Context, rec catalog.Medium, from, to medium.VersionSpec, r *atollv1.DiffRequest, send func(*atollv1.DiffResponse) error, cause error) error {
	view, _, err := svc.media.OpenView(ctx, rec, to.String())
	if err != nil {
		return versionError(err, cause)
	}
	defer view.Release()
	_, st := view.Version()
	return diff(ctx, view.Volume(), st.Resolve, from, to, r, send)
}

// restoreUnopenable is RestoreVersion. It changes nothing unless the version opens.
func (svc *versionService) restoreUnopenable(ctx context.Context, rec catalog.Medium, spec medium.VersionSpec, save bool, cause error) (*atollv1.RestoreVersionResponse, error) {
	if err := errors.Join(mediaset.RefuseReceiving(rec), export.RequireDetached(rec)); err != nil {
		return nil, err
	}
	view, v, err := svc.media.OpenView(ctx, rec, spec.String())
	if err != nil {
		return nil, versionError(err, cause)
	}
	defer view.Release()
	if err := checkRestoreSpec(rec, spec, v); err != nil {
		return nil, err
	}
	if !save { // The restore then does not wait for replicas that are down.
		if err := svc.guardMedium(ctx, "RestoreVersion that discards a damaged state", rec); err != nil {
			return nil, err
		}
	}
	blocked, err := svc.blockUnknownACLs(ctx, rec)
	if err != nil {
		return nil, err
	}
	done, err := svc.media.RestoreUnopenable(ctx, rec, v.Number, undoVersion(rec, v, save))
	if err != nil {
		return nil, naming.Named(err, rec)
	}
	out := &atollv1.RestoreVersionResponse{Version: manage.VersionMessage(svc.cat, rec, done.State, v, nil), Losses: append(describeLoss(done.Loss), blocked...)}
	if save {
		out.Saved = manage.VersionMessage(svc.cat, rec, done.State, done.Saved, nil)
	}
	noteLoss(ctx, svc.note, rec, out.Losses)
	_ = tryOpen(ctx, svc.media, rec) // The restore is durable, and the next user tries again.
	return out, nil
}

// checkVersionOpens returns ErrCorrupt if the file system or database in a version is too damaged to open.
// A restore finds that too, but only after it has evicted the clients.
func (svc *versionService) checkVersionOpens(ctx context.Context, rec catalog.Medium, v medium.Version) error {
	if rec.Kind == catalog.KindVolume {
		return nil
	}
	view, _, err := svc.media.OpenView(ctx, rec, strconv.FormatUint(v.Number, 10))
	if err == nil {
		view.Release()
	}
	if errors.Is(err, atoll.ErrCorrupt) {
		return api.WithHint(fmt.Errorf("version %s is damaged, so nothing was restored: %w", naming.VersionLabel(v), err),
			fmt.Sprintf("%q lists the others", "atoll versions "+rec.Name))
	}
	return nil
}

// fenceUnopenable removes attachments from the record. The medium has no connections that would have to end.
func (svc *volumeService) fenceUnopenable(ctx context.Context, rec catalog.Medium, id atoll.UUID) (fenced []export.Attachment, err error) {
	_, err = svc.records.Update(ctx, rec.ID, func(m *catalog.Medium) error {
		fenced = export.RemoveAttachments(m, id)
		return nil
	})
	return fenced, err
}
