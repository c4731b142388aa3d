package service

import (
	"context"
	"strconv"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/manage"
)

// maxKept bounds the list of deleted media in an answer.
const maxKept = 32

// kept lists deleted media that clones need.
func (svc *clusterService) kept(ctx context.Context) ([]*atollv1.KeptMedium, error) {
	media, err := svc.cat.Deleting(ctx, 0, 4*maxKept)
	if err != nil {
		return nil, err
	}
	var out []*atollv1.KeptMedium
	for _, m := range media {
		if m.State != catalog.MediumDetached || len(out) == maxKept {
			continue
		}
		k := &atollv1.KeptMedium{Id: m.ID.String(), Name: m.Name, Bytes: keptBytes(m)}
		clones, err := manage.Clones(ctx, svc.cat, m.ID)
		if err != nil {
			return nil, err
		}
		for _, c := range clones {
			k.Clones = append(k.Clones, c.Name)
		}
		out = append(out, k)
	}
	return out, nil
}

// keptBytes returns the space that a deleted medium took when it was last measured.
func keptBytes(m catalog.Medium) int64 {
	n, _ := strconv.ParseInt(settings.Kept.Of(m), 10, 64)
	return n
}

// keptFor sums up what the deleted parents of a clone take.
func (svc *volumeService) keptFor(ctx context.Context, rec catalog.Medium) (sum int64) {
	for _, a := range rec.Ancestors {
		if m, err := svc.cat.Medium(ctx, a.Medium); err == nil && m.State == catalog.MediumDetached {
			sum += keptBytes(m)
		}
	}
	return sum
}
