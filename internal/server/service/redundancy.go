package service

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// redundancy returns the policy that text specifies, or else one with that many replicas. 0 and ""
// select the default.
func (b *Backend) redundancy(text string, replicas int) (catalog.Policy, error) {
	if text != "" && replicas != 0 {
		return catalog.Policy{}, fmt.Errorf("%d replicas and redundancy %q: want only one of them: %w", replicas, text, atoll.ErrInvalid)
	}
	p := catalog.Policy{Replicas: replicas}
	if text != "" {
		var err error
		if p, err = catalog.ParseRedundancy(text); err != nil {
			return p, err
		}
	}
	origin := catalog.OriginChosen
	if p.Replicas == 0 {
		p.Replicas = b.defaultReplicas()
		if b.opts.Replicas == 0 {
			origin = catalog.OriginFewNodes
		}
	}
	if !p.IsCoded() {
		if p.Replicas < catalog.DefaultReplicas {
			p.Origin = origin
		}
		return p, b.checkReplicas(p.Replicas)
	}
	if have := b.ActiveNodes(); p.Data+p.Parity > have {
		return p, api.WithHint(fmt.Errorf("ec=%v needs %d nodes, there are %d: %w", p.Code(), p.Data+p.Parity, have, atoll.ErrInvalid),
			"use fewer shards or add nodes")
	}
	return p, nil
}

// ActiveNodes returns how many nodes may be given data.
func (b *Backend) ActiveNodes() (n int) {
	for _, node := range b.cat.State().Nodes {
		if node.State == catalog.NodeActive {
			n++
		}
	}
	return n
}

func (b *Backend) findForRedundancy(ctx context.Context, name string, r *atollv1.SetRedundancyRequest) (catalog.Medium, error) {
	return b.findForSettings(ctx, name, api.AsSettings(r))
}

func (b *Backend) findForSettings(ctx context.Context, name string, r *atollv1.SetSettingsRequest) (catalog.Medium, error) {
	var err error
	switch {
	case len(r.ProtoReflect().GetUnknown()) > 0:
		err = api.WithHint(fmt.Errorf("this server does not know one of the settings: %w", atoll.ErrUnsupported), "upgrade the servers")
	case r.Redundancy != "":
		_, err = b.redundancy(r.Redundancy, 0)
	case proto.Equal(r, &atollv1.SetSettingsRequest{Name: r.Name}):
		err = fmt.Errorf("no redundancy: want replicas=N or ec=K+M: %w", atoll.ErrInvalid)
	}
	asked := withRequest(settings.Settings{}, r)
	if err = cmp.Or(err, settings.CheckMinReplicas(asked.MinReplicas)); err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, b.cat, name)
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
func (b *Backend) changePolicy(m *catalog.Medium, r *atollv1.SetSettingsRequest) (err error) {
	next := withRequest(settings.Of(*m), r)
	if r.Redundancy != "" {
		if next.Redundancy, err = b.redundancy(r.Redundancy, 0); err != nil {
			return err
		}
	}
	p := withClasses(next.Redundancy, next.Classes)
	p.Compress = next.Compress
	if err := cmp.Or(checkCompression(r.GetCompress(), m.Kind), checkCache(r.GetCache(), m.Kind), b.checkClasses(p, m.Policy)); err != nil {
		return err
	}
	return settings.Change(m, func(s *settings.Settings) { *s = next })
}

// setSettingsHere is SetSettings at the primary. Existing data is converted in the background, and
// the volume stays open for that.
func (b *Backend) setSettingsHere(ctx context.Context, rec catalog.Medium, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	if err := b.lowerMinReplicas(ctx, rec.ID, r); err != nil {
		return nil, naming.Named(fmt.Errorf("change %s: %w", naming.Called(rec), err), rec)
	}
	o, err := b.volumes.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	var refused error
	err = o.Medium().Update(ctx, func(m *catalog.Medium) { refused = b.changePolicy(m, r) })
	if err = cmp.Or(err, refused); err != nil {
		return nil, naming.Named(fmt.Errorf("change %s: %w", naming.Called(rec), err), rec)
	}
	b.logChange(ctx, o.Medium().Info())
	if o.Medium().OffClassAfterMark() { // The next write goes to the new class.
		if err := o.Medium().SealOpen(ctx); err != nil {
			b.log.Debug("open segments not sealed; retrying in the background", "medium", rec.ID, "err", err)
		}
	}
	o.Volume().Reclaim()
	b.monitor.ReviseClone(ctx, rec.ID)
	v := b.describe(o.Medium().Info())
	v.SharedRedundancy, err = b.monitor.SharedRedundancy(ctx, o.Medium().Info())
	return v, err
}
