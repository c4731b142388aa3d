package service

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

func (f *finder) findToImport(ctx context.Context, name string, r *atollv1.BeginImportRequest) (catalog.Medium, error) {
	if r.To != "" {
		if err := catalog.ValidateVersionName(r.To); err != nil {
			return catalog.Medium{}, err
		}
	}
	if r.SizeBytes != 0 {
		if err := volume.CheckSize(r.SizeBytes); err != nil {
			return catalog.Medium{}, err
		}
	}
	return naming.FindVolume(ctx, f.cat, name)
}

func (svc *versionService) BeginImport(ctx context.Context, r *atollv1.BeginImportRequest) (*atollv1.BeginImportResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.BeginImportResponse, error) {
		if !svc.isGateway {
			return nil, api.WithHint(fmt.Errorf("this server has no NBD gateway, which an import needs: %w", atoll.ErrUnsupported),
				fmt.Sprintf("use a server with the gateway role; if you do, first run %q", "atoll move "+rec.Name+" --to SERVER"))
		}
		o, err := svc.media.Acquire(ctx, rec)
		if err != nil {
			return nil, err
		}
		var saved *atollv1.Version
		s, err := ingest.BeginImport(ctx, o, r, func(ctx context.Context) (err error) {
			if r.Backup {
				saved, err = svc.saveBeforeImport(ctx, rec, o)
			}
			return err
		})
		o.Release()
		if err != nil {
			return nil, err
		}
		name := naming.StagingExport(rec.Name, s.ID())
		svc.log.Info("import started", "medium", rec.ID, "name", rec.Name, "import", s.ID())
		return &atollv1.BeginImportResponse{ImportId: s.ID(), Export: name, Urls: svc.urls(rec, name, true), Saved: saved}, nil
	})
}

// saveBeforeImport saves the working state as a version. It returns nil for an empty volume.
func (svc *versionService) saveBeforeImport(ctx context.Context, rec catalog.Medium, o *mediaset.Handle) (*atollv1.Version, error) {
	empty := true
	err := o.Volume().Extents(ctx, 0, o.Volume().Size(), func(_ int64, hole bool) bool {
		empty = hole
		return empty
	})
	if err != nil || empty {
		return nil, err
	}
	v, err := o.Volume().Backup(ctx, ingest.BeforeImport(manage.VersionProps(rec, nil)))
	if err != nil {
		return nil, err
	}
	return manage.VersionMessage(svc.cat, rec, o.State(), v, nil), nil
}

func (f *finder) findToCommit(ctx context.Context, name string, r *atollv1.CommitImportRequest) (catalog.Medium, error) {
	if r.To != "" {
		if err := catalog.ValidateVersionName(r.To); err != nil {
			return catalog.Medium{}, err
		}
	}
	return naming.FindVolume(ctx, f.cat, name)
}

func (svc *versionService) CommitImport(ctx context.Context, r *atollv1.CommitImportRequest) (*atollv1.Version, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Version, error) {
		s, err := ingest.FindImport(svc.media, rec.ID, r.ImportId, true)
		if err != nil {
			return nil, err
		}
		defer svc.stats.Timed(rec.Kind, "import")()
		v, err := ingest.Seal(ctx, s, r)
		if err != nil {
			return nil, errors.Join(err, s.Abort())
		}
		out := &atollv1.Version{Medium: rec.Name, MediumId: rec.ID.String()}
		if v.Number != 0 {
			out = manage.VersionMessage(svc.cat, rec, s.Handle().State(), v, nil)
		}
		if err := s.Commit(ctx, nil); err != nil {
			return nil, fmt.Errorf("it is not known whether the import was committed: %w", err)
		}
		svc.log.Info("import committed", "medium", rec.ID, "name", rec.Name, "import", s.ID())
		return out, nil
	})
}

func (svc *versionService) AbortImport(ctx context.Context, r *atollv1.AbortImportRequest) (*atollv1.AbortImportResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.AbortImportResponse, error) {
		s, err := ingest.FindImport(svc.media, rec.ID, r.ImportId, true)
		if err != nil {
			return nil, err
		}
		err = s.Abort()
		svc.log.Info("import rolled back", "medium", rec.ID, "name", rec.Name, "import", s.ID(), "err", err)
		return &atollv1.AbortImportResponse{}, err
	})
}

func (svc *versionService) KeepImport(ctx context.Context, r *atollv1.KeepImportRequest) (*atollv1.KeepImportResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.KeepImportResponse, error) {
		_, err := ingest.FindImport(svc.media, rec.ID, r.ImportId, false)
		return &atollv1.KeepImportResponse{}, err
	})
}
