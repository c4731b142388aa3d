package service

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// hostService serves HostService.
type hostService struct {
	cat        *catalog.Catalog
	router     *route.Router
	membership *member.Membership
	session    func() *catalog.Session
}

// DrainHost serves the API call. A call that fails halfway can be repeated.
func (svc *hostService) DrainHost(ctx context.Context, r *atollv1.DrainHostRequest) (*atollv1.DrainHostResponse, error) {
	st := svc.cat.State()
	if err := checkHost(st, r.Host); err != nil {
		return nil, err
	}
	nodes := controller.HostNodes(st, r.Host)
	var retiring []string
	for _, c := range st.Certificates {
		if c.Retiring && c.Valid() && c.Host == r.Host && r.Cancel {
			retiring = append(retiring, c.Server)
		}
	}
	if len(nodes)+len(retiring) == 0 {
		return nil, fmt.Errorf("host %s has no storage nodes: %w", r.Host, atoll.ErrNotExist)
	}
	if err := controller.MayDrainHost(st, r.Host); err != nil && !r.Cancel {
		return nil, api.WithHint(err, "its nodes are unchanged")
	}
	out := &atollv1.DrainHostResponse{}
	for _, id := range nodes {
		var err error
		if r.Cancel {
			err = svc.cat.SetNodeState(ctx, id, catalog.NodeActive)
		} else {
			err = svc.cat.DrainNode(ctx, id, 0, r.Remove)
		}
		if err != nil {
			return nil, err
		}
		out.Nodes = append(out.Nodes, uint32(id))
		if server := st.Nodes[id].Member; r.Remove && !r.Cancel && !slices.Contains(retiring, server) {
			retiring = append(retiring, server)
		}
	}
	for _, server := range retiring {
		if err := svc.cat.SetRetiring(ctx, server, !r.Cancel, 0); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// checkHost returns ErrNotExist unless a host has a node or a server, running or not.
func checkHost(st *catalog.State, host string) error {
	hosts := map[string]bool{}
	for _, n := range st.Nodes {
		if n.State != catalog.NodeRemoved {
			hosts[n.Host] = true
		}
	}
	for _, c := range st.Certificates {
		if c.Host != "" && c.Valid() {
			hosts[c.Host] = true
		}
	}
	for _, p := range st.Processes {
		hosts[p.Host] = true
	}
	if hosts[host] {
		return nil
	}
	return api.WithHint(fmt.Errorf("host %.253q: %w", host, atoll.ErrNotExist), "the hosts are "+strings.Join(slices.Sorted(maps.Keys(hosts)), ", "))
}

// StartMaintenance serves the API call. A host that is in maintenance gets the new time, whatever the check says.
func (svc *hostService) StartMaintenance(ctx context.Context, r *atollv1.StartMaintenanceRequest) (*atollv1.StartMaintenanceResponse, error) {
	length := r.Duration.AsDuration()
	if length < time.Second || length > catalog.MaxMaintenance {
		return nil, fmt.Errorf("maintenance for %s: want from 1s to 24h: %w", atoll.FormatDuration(length), atoll.ErrInvalid)
	}
	if err := checkHost(svc.cat.State(), r.Host); err != nil {
		return nil, err
	}
	voters, err := svc.membership.Voters(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the controllers: %w", err)
	}
	minReplicas := 0
	err = svc.cat.EachMedium(ctx, "", func(m catalog.Medium) { minReplicas = max(minReplicas, settings.MinReplicas(svc.cat.State(), &m)) })
	if err != nil {
		return nil, err
	}
	until := svc.cat.Clock().Now().Add(length).UTC().Round(time.Second)
	out := &atollv1.StartMaintenanceResponse{Until: timestamppb.New(until)}
	err = svc.cat.ChangeMaintenance(ctx, func(m catalog.Maintenance) error {
		st := *svc.cat.State()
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
		svc.handOverHost(ctx, r.Host, out)
	}
	return out, nil
}

// handOverHost has the servers of a host hand over their media, and adds the outcome to out.
func (svc *hostService) handOverHost(ctx context.Context, host string, out *atollv1.StartMaintenanceResponse) {
	ctx, cancel := context.WithTimeout(ctx, 2*atoll.RequestTimeout)
	defer cancel()
	var mu sync.Mutex
	var kept int32
	ask := func(p catalog.Process, server atollv1connect.HostServiceHandler) error {
		if p.Host != host {
			return nil
		}
		r, err := server.HandOverMedia(ctx, &atollv1.HandOverMediaRequest{})
		mu.Lock()
		defer mu.Unlock()
		out.HandedOver, kept = out.HandedOver+r.GetHandedOver(), kept+r.GetKept()
		return err
	}
	err := errors.Join(ask(svc.session().Process(), svc), svc.router.Others(ctx, func(p catalog.Process, c *api.Client) error { return ask(p, c.Hosts) }))
	if err != nil {
		out.Warnings = append(out.Warnings, fmt.Sprintf("media were not handed over, which a clean stop tries again: %v", err))
	}
	if kept > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("media that stay open on %s until its server stops: %d", host, kept))
	}
}

func (svc *hostService) HandOverMedia(ctx context.Context, _ *atollv1.HandOverMediaRequest) (*atollv1.HandOverMediaResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	moved, kept := svc.router.HandOverAll(ctx)
	return &atollv1.HandOverMediaResponse{HandedOver: int32(moved), Kept: int32(kept)}, nil
}

func (svc *hostService) EndMaintenance(ctx context.Context, r *atollv1.EndMaintenanceRequest) (*atollv1.EndMaintenanceResponse, error) {
	out := &atollv1.EndMaintenanceResponse{}
	err := svc.cat.ChangeMaintenance(ctx, func(m catalog.Maintenance) error {
		out.Ended = m.Has(r.Host)
		if !out.Ended {
			return checkHost(svc.cat.State(), r.Host)
		}
		delete(m, r.Host)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
