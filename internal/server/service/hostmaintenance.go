package service

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// StartMaintenance implements api.Hosts. A host that is in maintenance gets the new time, whatever the check says.
func (b *Backend) StartMaintenance(ctx context.Context, r *atollv1.StartMaintenanceRequest) (*atollv1.StartMaintenanceResponse, error) {
	length := r.Duration.AsDuration()
	if length < time.Second || length > catalog.MaxMaintenance {
		return nil, fmt.Errorf("maintenance for %s: want from 1s to 24h: %w", atoll.FormatDuration(length), atoll.ErrInvalid)
	}
	if err := checkHost(b.cat.State(), r.Host); err != nil {
		return nil, err
	}
	voters, err := b.opts.Voters(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the controllers: %w", err)
	}
	minReplicas := 0
	err = b.cat.EachMedium(ctx, "", func(m catalog.Medium) { minReplicas = max(minReplicas, settings.MinReplicas(b.cat.State(), &m)) })
	if err != nil {
		return nil, err
	}
	until := b.cat.Clock().Now().Add(length).UTC().Round(time.Second)
	out := &atollv1.StartMaintenanceResponse{Until: timestamppb.New(until)}
	err = b.cat.ChangeMaintenance(ctx, func(m catalog.Maintenance) error {
		st := *b.cat.State()
		st.Maintenance = m
		a := controller.JudgeAbsence(&st, r.Host, voters, minReplicas)
		if extends := m.Has(r.Host) && !r.DryRun; len(a.Obstacles) > 0 && !r.Force && !extends {
			return api.WithHint(fmt.Errorf("the cluster cannot spare host %s: %s: %w", r.Host, strings.Join(a.Obstacles, "; "), atoll.ErrBusy),
				`wait until "atoll status" is healthy and no other host is in maintenance, or accept the outage with --force`)
		}
		out.Warnings = append(a.Obstacles, a.Warnings...)
		if !r.DryRun {
			m[r.Host] = until
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if !r.DryRun {
		b.handOverHost(ctx, r.Host, out)
	}
	return out, nil
}

// handOverHost has the servers of a host hand over their media, and adds the outcome to out.
func (b *Backend) handOverHost(ctx context.Context, host string, out *atollv1.StartMaintenanceResponse) {
	ctx, cancel := context.WithTimeout(ctx, 2*atoll.RequestTimeout)
	defer cancel()
	var mu sync.Mutex
	var kept int32
	ask := func(p catalog.Process, server api.Hosts) error {
		if p.Host != host {
			return nil
		}
		r, err := server.HandOverMedia(ctx, &atollv1.HandOverMediaRequest{})
		mu.Lock()
		defer mu.Unlock()
		out.HandedOver, kept = out.HandedOver+r.GetHandedOver(), kept+r.GetKept()
		return err
	}
	err := errors.Join(ask(b.session().Process(), b), b.router.Others(ctx, func(p catalog.Process, c *api.Client) error { return ask(p, c.Hosts) }))
	if err != nil {
		out.Warnings = append(out.Warnings, fmt.Sprintf("media were not handed over, which a clean stop tries again: %v", err))
	}
	if kept > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("media that stay open on %s until its server stops: %d", host, kept))
	}
}

// HandOverMedia implements api.Hosts.
func (b *Backend) HandOverMedia(ctx context.Context, _ *atollv1.HandOverMediaRequest) (*atollv1.HandOverMediaResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	moved, kept := b.router.HandOverAll(ctx)
	return &atollv1.HandOverMediaResponse{HandedOver: int32(moved), Kept: int32(kept)}, nil
}

// EndMaintenance implements api.Hosts.
func (b *Backend) EndMaintenance(ctx context.Context, r *atollv1.EndMaintenanceRequest) (*atollv1.EndMaintenanceResponse, error) {
	out := &atollv1.EndMaintenanceResponse{}
	err := b.cat.ChangeMaintenance(ctx, func(m catalog.Maintenance) error {
		out.Ended = m.Has(r.Host)
		if !out.Ended {
			return checkHost(b.cat.State(), r.Host)
		}
		delete(m, r.Host)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
