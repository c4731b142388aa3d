package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

func (f *finder) findForRedundancy(ctx context.Context, name string, r *atollv1.SetRedundancyRequest) (catalog.Medium, error) {
	return f.findForSettings(ctx, name, api.AsSettings(r))
}

func (f *finder) findForSettings(ctx context.Context, name string, r *atollv1.SetSettingsRequest) (catalog.Medium, error) {
	var err error
	switch {
	case len(r.ProtoReflect().GetUnknown()) > 0:
		err = api.WithHint(fmt.Errorf("this server does not know one of the settings: %w", atoll.ErrUnsupported), "upgrade the servers")
	case r.Redundancy != "":
		_, err = f.policies.Redundancy(r.Redundancy, 0)
	case proto.Equal(r, &atollv1.SetSettingsRequest{Name: r.Name}):
		err = fmt.Errorf("no redundancy: want replicas=N or ec=K+M: %w", atoll.ErrInvalid)
	}
	asked := withRequest(settings.Settings{}, r)
	if err = cmp.Or(err, settings.CheckMinReplicas(asked.MinReplicas)); err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, f.cat, name)
}

// withRequest returns s with the fields that a request has, except for the redundancy, which depends on the cluster.
func withRequest(s settings.Settings, r *atollv1.SetSettingsRequest) settings.Settings {
	s.Classes.Compress = s.Compress // The age of cold data depends on both.
	s.Classes = changeClasses(withCompression(s.Classes, r.Compress), r.DiskClass, r.ColdClass, r.ColdAfter)
	s.Compress, s.Classes.Compress = s.Classes.Compress, false
	s.Cache = cmp.Or(settings.CacheMode(r.GetCache()), s.Cache)
	if r.Exclusive != nil {
		s.Exclusive = *r.Exclusive
	}
	if r.MinReplicas != nil {
		s.MinReplicas = int(*r.MinReplicas)
	}
	return s
}

// changePolicy applies a request to a record.
func (svc *volumeService) changePolicy(m *catalog.Medium, r *atollv1.SetSettingsRequest) (err error) {
	next := withRequest(settings.Of(*m), r)
	if r.Redundancy != "" {
		if next.Redundancy, err = svc.policies.Redundancy(r.Redundancy, 0); err != nil {
			return err
		}
	}
	p := withClasses(next.Redundancy, next.Classes)
	p.Compress = next.Compress
	if err := cmp.Or(checkCompression(r.GetCompress(), m.Kind), checkCache(r.GetCache(), m.Kind), checkClasses(svc.cat, p, m.Policy)); err != nil {
		return err
	}
	return settings.Change(m, func(s *settings.Settings) { *s = next })
}

func (svc *volumeService) SetRedundancy(ctx context.Context, r *atollv1.SetRedundancyRequest) (*atollv1.Volume, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) {
		return svc.setSettingsHere(ctx, rec, api.AsSettings(r))
	})
}

func (svc *volumeService) SetSettings(ctx context.Context, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) { return svc.setSettingsHere(ctx, rec, r) })
}

// setSettingsHere is SetSettings at the primary. Existing data is converted in the background, and
// the volume stays open for that.
func (svc *volumeService) setSettingsHere(ctx context.Context, rec catalog.Medium, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	if err := svc.lowerMinReplicas(ctx, rec.ID, r); err != nil {
		return nil, naming.Named(fmt.Errorf("change %s: %w", naming.Called(rec), err), rec)
	}
	o, err := svc.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	var refused error
	err = o.Medium().Update(ctx, func(m *catalog.Medium) { refused = svc.changePolicy(m, r) })
	if err = cmp.Or(err, refused); err != nil {
		return nil, naming.Named(fmt.Errorf("change %s: %w", naming.Called(rec), err), rec)
	}
	svc.records.LogChange(ctx, o.Medium().Info())
	if o.Medium().OffClassAfterMark() { // The next write goes to the new class.
		if err := o.Medium().SealOpen(ctx); err != nil {
			svc.log.Debug("open segments not sealed; retrying in the background", "medium", rec.ID, "err", err)
		}
	}
	o.Volume().Reclaim()
	svc.monitor.ReviseClone(ctx, rec.ID)
	v := svc.describer.describe(o.Medium().Info())
	v.SharedRedundancy, err = svc.monitor.SharedRedundancy(ctx, o.Medium().Info())
	return v, err
}

// maxRecordConflicts is how often a change of a medium's record is retried.
const maxRecordConflicts = 10

// lowerMinReplicas stores the request's minimum if that lowers the medium's. It does not open the
// medium, because opening or closing it may be what waits for replicas.
func (svc *volumeService) lowerMinReplicas(ctx context.Context, id atoll.MediumID, r *atollv1.SetSettingsRequest) error {
	if r.MinReplicas == nil {
		return nil
	}
	for try := 0; ; try++ {
		rec, err := svc.cat.Medium(ctx, id)
		if err != nil {
			return err
		}
		changed, st := rec, svc.cat.State()
		if err := svc.changePolicy(&changed, r); err != nil {
			return err
		}
		if settings.MinReplicas(st, &changed) >= settings.MinReplicas(st, &rec) {
			return nil
		}
		if err := settings.Change(&rec, func(s *settings.Settings) { s.MinReplicas = int(*r.MinReplicas) }); err != nil {
			return err
		}
		if _, err := svc.cat.UpdateMedium(ctx, rec); !errors.Is(err, atoll.ErrConflict) || try == maxRecordConflicts {
			return err
		}
	}
}
