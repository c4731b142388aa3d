package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/maintenance"
)

func (svc *clusterService) AdoptSegments(ctx context.Context, r *atollv1.AdoptSegmentsRequest) (*atollv1.Volume, error) {
	want, err := svc.wantedRecord(r)
	if err != nil {
		return nil, err
	}
	rec, err := maintenance.Adopt(ctx, svc.cat, svc.media.MediumOptions().Nodes, want)
	if err == nil {
		svc.note(ctx, catalog.CallEvent(rec.Name, rec.Kind, "adopt the unclaimed segments of medium %v", rec.ID))
		return svc.describer.describe(rec), nil
	}
	err = fmt.Errorf("adopt medium %v: %w", want.ID, err)
	switch {
	case errors.Is(err, maintenance.ErrNoRecord):
		err = api.WithHint(err, "pass --kind, and for a volume --size")
	case errors.Is(err, atoll.ErrExist):
		err = api.WithHint(err, "choose another name with --as")
	}
	return nil, err
}

// wantedRecord returns what a request says of the medium. It is a whole record only if the request has a kind.
func (svc *clusterService) wantedRecord(r *atollv1.AdoptSegmentsRequest) (m catalog.Medium, err error) {
	m = catalog.Medium{Name: r.Name, Owner: catalog.Root, Size: r.SizeBytes, Created: time.Now().UTC()}
	m.ID, err = atoll.ParseMediumID(r.Id)
	if err == nil && r.Name != "" {
		err = catalog.ValidateName(r.Name)
	}
	if err != nil || r.Kind == "" {
		return m, err
	}
	m.Kind, err = naming.ParseKind(r.Kind)
	if err != nil {
		return m, err
	}
	if m.Kind != catalog.KindVolume {
		m.Size = atoll.MaxVolumeSize
	}
	m.Policy, err = svc.policies.Redundancy("", 0)
	return m, errors.Join(err, volume.CheckSize(m.Size))
}

func (svc *clusterService) DiscardSegments(ctx context.Context, r *atollv1.DiscardSegmentsRequest) (*atollv1.DiscardSegmentsResponse, error) {
	id, err := atoll.ParseMediumID(r.Id)
	if err != nil {
		return nil, err
	}
	bytes, err := maintenance.Discard(ctx, svc.cat, svc.media.MediumOptions().Nodes, id, func(because string) error {
		return manage.RequireServerMachine(ctx, svc.note, "DiscardSegments", because)
	})
	if err != nil {
		return nil, fmt.Errorf("discard the segments of medium %v: %w", id, err)
	}
	svc.note(ctx, catalog.CallEvent(id.String(), "", "delete the unclaimed segments of medium %v permanently", id))
	return &atollv1.DiscardSegmentsResponse{Bytes: bytes}, nil
}
