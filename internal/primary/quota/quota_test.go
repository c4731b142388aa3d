package quota_test

import (
	"context"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/export/exporttest"
	"github.com/atollstore/atoll/internal/primary/quota"
)

const mib = 1 << 20

func TestOverwritingUsesNoQuota(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		o := p.Create("disk", catalog.Root)
		p.Want(o.Medium().Update(ctx, func(m *catalog.Medium) {
			p.Want(settings.Change(m, func(s *settings.Settings) { s.Quota = 2 * mib }), nil)
		}), nil)
		p.Want(p.Quotas.UpdateAll(ctx), nil)
		for range 5 {
			p.Want(p.Fill(o, 0, mib, 'a'), nil)
		}
		p.Want(p.Fill(o, mib, mib, 'b'), nil)
		p.Want(p.Quotas.UpdateAll(ctx), nil)
		p.Want(p.Fill(o, 2*mib, mib, 'c'), atoll.ErrNoSpace)
	})
}

func TestUserQuotaCoversAllOwnMedia(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		_, err := p.Catalog.CreateUser(ctx, catalog.User{Name: "alice", Quota: 2 * mib})
		p.Want(err, nil)
		large, empty, foreign := p.Create("large", "alice"), p.Create("empty", "alice"), p.Create("foreign", catalog.Root)
		recount := func() {
			p.Want(large.Volume().Checkpoint(ctx), nil)
			for range 3 { // A small change is seen, then reported, and then read for the other media.
				p.Want(p.Quotas.UpdateAll(ctx), nil)
			}
		}
		p.Want(p.Fill(large, 0, 2*mib, 'a'), nil)
		recount()
		p.Want(p.Fill(empty, 0, mib, 'b'), atoll.ErrNoSpace)
		p.Want(p.Fill(foreign, 0, mib, 'b'), nil)
		p.Want(export.Of(large).Device().Discard(ctx, 0, 2*mib, true), nil)
		p.Want(large.Volume().AwaitFreed(ctx), nil)
		recount()
		p.Want(p.Fill(empty, 0, mib, 'b'), nil)
	})
}

func TestOwnerStaysWithinAdministratorsLimit(t *testing.T) {
	m := catalog.Medium{Kind: catalog.KindVolume}
	admin := &atollv1.Limits{Iops: &atollv1.Limit{Rate: 100, Burst: 200, BurstSeconds: 5}}
	if err := errors.Join(quota.ChangeOwnerLimits(&m, admin), quota.MarkAdminLimits(&m, admin)); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		rate, burst, seconds int64
		want                 error
	}{
		{50, 0, 0, nil},
		{101, 0, 0, atoll.ErrDenied},
		{0, 0, 0, atoll.ErrDenied},
		{100, 201, 5, atoll.ErrDenied},
		{100, 200, 6, atoll.ErrDenied},
		{100, 200, 5, nil}, // The owner's lower limit has not become the bound.
	} {
		before := settings.Of(m).Limits
		err := quota.ChangeOwnerLimits(&m, &atollv1.Limits{Iops: &atollv1.Limit{Rate: step.rate, Burst: step.burst, BurstSeconds: step.seconds}})
		changed := settings.Of(m).Limits != before
		if !errors.Is(err, step.want) || changed != (err == nil) {
			t.Errorf("%+v: error %v, changed %v", step, err, changed)
		}
	}
}
