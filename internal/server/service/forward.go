package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// atPrimary is the interceptor of every unary call that runs at a medium's primary. It finds
// the medium as the call's row says, and forwards the call, or has local answer it. It sits
// below the transport, so gateways and maintenance in this process go through it, too.
func atPrimary[Q, R any](ctx context.Context, b *Backend, q *Q, local func(context.Context, catalog.Medium, *Q) (*R, error)) (*R, error) {
	row, err := b.rpcs.of(q)
	if err != nil {
		return nil, err
	}
	if row.primary == nil {
		return nil, fmt.Errorf("%s is not declared to run at a primary: %w", row.procedure, atoll.ErrUnsupported)
	}
	rec, err := row.primary(b, ctx, row.names(q)[0], q)
	if err != nil {
		return nil, err
	}
	api.NoteKind(ctx, rec.Name, string(rec.Kind))
	return route.WithPrimary(ctx, b.router, rec.ID, func(primary *route.Remote) (*R, error) {
		out, done, err := route.PassTo[R](ctx, b.router, primary, rec, row.procedure, q)
		if done && member.Unreached(err) && row.anywhere != nil && row.anywhere(q) {
			b.log.Debug("owner of a volume not asked", "medium", rec.ID, "err", err)
			done = false
		}
		if done {
			return out, err
		}
		if out, err = local(ctx, rec, q); rec.Kind != catalog.KindVolume {
			err = naming.Named(err, rec) // The layers below call every medium a volume.
		}
		return out, err
	})
}

// Volume implements api.Backend.
func (b *Backend) Volume(ctx context.Context, name string, open bool) (*atollv1.Volume, error) {
	v, err := atPrimary(ctx, b, &atollv1.GetVolumeRequest{Name: name, Open: open}, b.getVolumeHere)
	if err != nil || len(v.Urls) > 0 || v.Kind != string(catalog.KindVolume) || !b.opts.Gateway {
		return v, err
	}
	// The primary is no gateway, such as a leader that has opened the volume for a schedule or a mirror.
	if rec, err := b.cat.MediumByName(ctx, v.Name); err == nil && rec.ID.String() == v.Id {
		v.Urls = b.mediumURLs(rec, true)
	}
	return v, nil
}

// ResizeVolume implements api.Backend.
func (b *Backend) ResizeVolume(ctx context.Context, name string, size int64, shrink bool) (*atollv1.Volume, error) {
	return atPrimary(ctx, b, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: size, Shrink: shrink}, b.resizeVolumeHere)
}

// CheckVolume implements api.Backend.
func (b *Backend) CheckVolume(ctx context.Context, r *atollv1.CheckVolumeRequest) (*atollv1.CheckVolumeResponse, error) {
	return atPrimary(ctx, b, r, b.checkVolumeHere)
}

// SetRedundancy implements api.Backend.
func (b *Backend) SetRedundancy(ctx context.Context, r *atollv1.SetRedundancyRequest) (*atollv1.Volume, error) {
	return atPrimary(ctx, b, r, func(ctx context.Context, rec catalog.Medium, r *atollv1.SetRedundancyRequest) (*atollv1.Volume, error) {
		return b.setSettingsHere(ctx, rec, api.AsSettings(r))
	})
}

// SetSettings implements api.Backend.
func (b *Backend) SetSettings(ctx context.Context, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	return atPrimary(ctx, b, r, b.setSettingsHere)
}

// MoveVolume implements api.Backend.
func (b *Backend) MoveVolume(ctx context.Context, r *atollv1.MoveVolumeRequest) (*atollv1.Volume, error) {
	return atPrimary(ctx, b, r, b.moveVolumeHere)
}

// DeleteVolume implements api.Backend.
func (b *Backend) DeleteVolume(ctx context.Context, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	return atPrimary(ctx, b, r, b.deleteVolumeHere)
}

// ListVersions implements api.Versions.
func (b *Backend) ListVersions(ctx context.Context, r *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error) {
	return atPrimary(ctx, b, r, b.listVersionsHere)
}

// UpdateVersion implements api.Versions.
func (b *Backend) UpdateVersion(ctx context.Context, r *atollv1.UpdateVersionRequest) (*atollv1.Version, error) {
	return atPrimary(ctx, b, r, b.updateVersionHere)
}

// RestoreVersion implements api.Versions.
func (b *Backend) RestoreVersion(ctx context.Context, r *atollv1.RestoreVersionRequest) (*atollv1.RestoreVersionResponse, error) {
	return atPrimary(ctx, b, r, b.restoreVersionHere)
}

// ReleaseVersion implements api.Versions.
func (b *Backend) ReleaseVersion(ctx context.Context, r *atollv1.ReleaseVersionRequest) (*atollv1.Version, error) {
	return atPrimary(ctx, b, r, b.releaseVersionHere)
}

// DeleteVersion implements api.Versions.
func (b *Backend) DeleteVersion(ctx context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	return atPrimary(ctx, b, r, b.deleteVersionHere)
}

// CloneVersion implements api.Versions.
func (b *Backend) CloneVersion(ctx context.Context, r *atollv1.CloneVersionRequest) (*atollv1.Volume, error) {
	return atPrimary(ctx, b, r, b.cloneVersionHere)
}

// Flatten implements api.Versions.
func (b *Backend) Flatten(ctx context.Context, r *atollv1.FlattenRequest) (*atollv1.Task, error) {
	return atPrimary(ctx, b, r, b.flattenHere)
}

// BeginImport implements api.Versions.
func (b *Backend) BeginImport(ctx context.Context, r *atollv1.BeginImportRequest) (*atollv1.BeginImportResponse, error) {
	return atPrimary(ctx, b, r, b.beginImportHere)
}

// CommitImport implements api.Versions.
func (b *Backend) CommitImport(ctx context.Context, r *atollv1.CommitImportRequest) (*atollv1.Version, error) {
	return atPrimary(ctx, b, r, b.commitImportHere)
}

// AbortImport implements api.Versions.
func (b *Backend) AbortImport(ctx context.Context, r *atollv1.AbortImportRequest) (*atollv1.AbortImportResponse, error) {
	return atPrimary(ctx, b, r, b.abortImportHere)
}

// KeepImport implements api.Versions.
func (b *Backend) KeepImport(ctx context.Context, r *atollv1.KeepImportRequest) (*atollv1.KeepImportResponse, error) {
	return atPrimary(ctx, b, r, b.keepImportHere)
}

// Rename implements api.Names.
func (b *Backend) Rename(ctx context.Context, r *atollv1.RenameRequest) (*atollv1.Entry, error) {
	return atPrimary(ctx, b, r, b.renameHere)
}

// SetLimits implements api.Names.
func (b *Backend) SetLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	return atPrimary(ctx, b, r, b.setLimitsHere)
}

// SetQuota implements api.Names.
func (b *Backend) SetQuota(ctx context.Context, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	if (r.Name == "") == (r.User == "") || r.Bytes < 0 {
		return nil, fmt.Errorf("set a quota of %d bytes: want a medium or a user, and not less than 0 bytes: %w", r.Bytes, atoll.ErrInvalid)
	}
	if r.User != "" {
		return b.setUserQuota(ctx, r)
	}
	return atPrimary(ctx, b, r, b.setQuotaHere)
}

// MoveToTrash implements api.Trash.
func (b *Backend) MoveToTrash(ctx context.Context, r *atollv1.MoveToTrashRequest) (*atollv1.TrashEntry, error) {
	return atPrimary(ctx, b, r, b.moveToTrashHere)
}

// RestoreTrash implements api.Trash.
func (b *Backend) RestoreTrash(ctx context.Context, r *atollv1.RestoreTrashRequest) (*atollv1.Entry, error) {
	return atPrimary(ctx, b, r, b.restoreTrashHere)
}
