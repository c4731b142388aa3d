package service

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
)

func TestHostIsDrainedOnlyIfItsDataFitElsewhere(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		drain := func(host string, cancel bool) (*atollv1.DrainHostResponse, error) {
			return r.Hosts.DrainHost(ctx, &atollv1.DrainHostRequest{Host: host, Cancel: cancel})
		}
		wantState := func(want catalog.NodeState) {
			r.Helper()
			if got := r.Catalog.State().Nodes[1].State; got != want {
				r.Errorf("the node is %s, want %s", got, want)
			}
		}
		r.Fails(atoll.ErrNotExist, `host "nosuch"`)(drain("nosuch", false))
		r.Fails(atoll.ErrNotExist, "has no storage nodes")(drain("primary", false))
		r.Must(drain("host1", false))
		wantState(catalog.NodeDraining)
		r.Must(drain("host1", true))
		wantState(catalog.NodeActive)

		r.volume("disk")
		r.write("disk", 'a')
		r.Fails(atoll.ErrUnavailable, "add a node first")(drain("host1", false))
		wantState(catalog.NodeActive)
	})
}

func TestMaintenanceThatStopsWritesNeedsForce(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		noVoters := member.New(member.Options{Config: &member.Config{Etcd: []string{"external"}}})
		hosts := &hostService{cat: r.Catalog, router: r.Options.Router, membership: noVoters, session: r.Session}
		start := func(length time.Duration, force, dryRun bool) (*atollv1.StartMaintenanceResponse, error) {
			return hosts.StartMaintenance(ctx, &atollv1.StartMaintenanceRequest{Host: "host1", Duration: durationpb.New(length), Force: force, DryRun: dryRun})
		}
		end := func() bool {
			return r.Must(hosts.EndMaintenance(ctx, &atollv1.EndMaintenanceRequest{Host: "host1"})).Ended
		}
		r.Must(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 20, MinReplicas: 3}))

		r.Fails(atoll.ErrInvalid, "want from 1s to 24h")(start(25*time.Hour, true, false))
		r.Fails(atoll.ErrBusy, "min-replicas")(start(time.Hour, false, false))
		if out := r.Must(start(time.Hour, true, true)); len(out.Warnings) == 0 || end() {
			r.Errorf("a dry run has begun maintenance, or warns of nothing: %v", out)
		}
		r.Must(start(time.Hour, true, false))
		r.Must(start(2*time.Hour, false, false)) // An extension needs no force.
		if !end() {
			r.Error("the host was not in maintenance")
		}
	})
}
