package service

import (
	"context"
	"fmt"
	"maps"
	"sort"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// GetStatus answers without a quorum too, within seconds with what this
// server last knew, and with which servers answer now.
func (svc *clusterService) GetStatus(ctx context.Context, _ *atollv1.GetStatusRequest) (*atollv1.GetStatusResponse, error) {
	var out *atollv1.GetStatusResponse
	var rising, minReplicas int
	var media *controller.MediaCount
	var voters []string
	ok, err := svc.monitor.WithSession(ctx, func(ctx context.Context) (err error) {
		out, media = &atollv1.GetStatusResponse{}, nil
		if rising, minReplicas, err = svc.countMedia(ctx, out); err != nil {
			return err
		}
		voters = svc.knownVoters(ctx)
		if svc.monitor.Health().Grade != controller.Healthy {
			media, err = svc.describer.countAffected(ctx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	st, h := svc.monitor.Judge()
	if !ok {
		out, media = &atollv1.GetStatusResponse{Stale: true}, nil
		h = controller.Summarize(append(svc.monitor.NoQuorum(), h.Problems...))
	} else if rising > 0 { // This covers the time between a node's joining and the leader's audit.
		h = controller.Summarize(append(h.Problems, catalog.Problem{
			Code: "replicas-missing", Severity: catalog.SeverityDegraded,
			Text: fmt.Sprintf("media that are about to get more replicas, as nodes have joined: %d", rising), Fix: `that is automatic; "atoll node ls" shows the progress`,
		}))
	}
	if note := lockedSpace(h.Problems, out); note != nil {
		h = controller.Summarize(append(h.Problems, note...))
	}
	h = health.VisibleHealth(h, !health.PlainUser(ctx))
	out.Health, out.Reasons, out.Notes, out.Problems = string(h.Grade), h.Reasons, h.Notes, health.ProblemMessages(h.Problems)
	out.Causes = health.CauseMessages(controller.Causes(st, h.Problems, media))
	out.Durability, out.Availability = controller.Durability(st, h.Problems), controller.Availability(st, h.Problems, voters, media, minReplicas)
	if out.Stale {
		st = svc.withSilentNodes(st)
	}
	svc.describeCluster(st, out)
	out.ServersTotal = int32(len(out.Processes) + controller.ServersDown(st, h.Problems))
	return out, nil
}

// withSilentNodes returns a state in which the nodes of servers that fail this server's probes are silent.
// Without a quorum no lease ends, so the catalog shows dead servers as running.
func (svc *clusterService) withSilentNodes(st *catalog.State) *catalog.State {
	now := *st
	now.Nodes = maps.Clone(st.Nodes)
	for id, n := range now.Nodes {
		if answers, known := svc.router.Reachable(st.Processes[n.Process]); n.Up && known && !answers {
			n.Report.Silent = true
			now.Nodes[id] = n
		}
	}
	return &now
}

// votersWait bounds the wait for etcd's list of members, which a controller that is cut off does not get.
const votersWait = time.Second

// knownVoters returns the voters in a list that is nil only if they are not known.
func (svc *clusterService) knownVoters(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, votersWait)
	defer cancel()
	voters, err := svc.membership.Voters(ctx)
	if err != nil {
		svc.log.Debug("controllers not listed", "err", err)
		return nil
	}
	return append([]string{}, voters...)
}

// countMedia fills in the figures that require reading the catalog, and returns how many media are due
// for more replicas, and the highest minimum of replicas that any has.
func (svc *clusterService) countMedia(ctx context.Context, out *atollv1.GetStatusResponse) (rising, minReplicas int, err error) {
	st, count, usual := svc.cat.State(), map[catalog.MediumKind]int32{}, svc.policies.DefaultReplicas()
	out.Encryption = describeEncryption(st)
	out.Unprotected = newUnprotected(st)
	var locked []catalog.Medium
	now := svc.cat.Clock().Read()
	err = svc.cat.EachMedium(ctx, "", func(r catalog.Medium) {
		if r.HoldsLocks(now) {
			locked = append(locked, r)
		}
		countUnprotected(out.Unprotected, st, r, maxUnprotectedInStatus)
		if encryptionOf(r) != api.EncryptionOn {
			out.Encryption.PlaintextMedia++
		}
		count[r.Kind]++
		minReplicas = max(minReplicas, settings.MinReplicas(st, &r))
		if !r.Policy.IsCoded() && r.Policy.Replicas < usual {
			out.MediaBelowDefault++
		}
		if controller.RevisedPolicy(st, r, r, health.LeaderReplicas(st)).Replicas > r.Policy.Replicas {
			rising++
		}
	})
	if err != nil {
		return 0, 0, err
	}
	out.Volumes, out.FileSystems, out.Databases = count[catalog.KindVolume], count[catalog.KindFS], count[catalog.KindDB]
	trash, err := svc.cat.TrashNotes(ctx)
	if err != nil {
		return 0, 0, err
	}
	for _, t := range trash {
		out.Trashed++
		out.TrashBytes += t.Bytes
	}
	if err := svc.countLocked(ctx, locked, out); err != nil {
		return 0, 0, err
	}
	out.Kept, err = svc.kept(ctx)
	return rising, minReplicas, err
}

// describeCluster fills in what this server has in memory.
func (svc *clusterService) describeCluster(st *catalog.State, out *atollv1.GetStatusResponse) {
	out.ClusterId, out.Name, out.Version, out.Demo = st.Cluster.ID.String(), st.Cluster.Name, svc.version, svc.isDemo
	out.Now, out.Repair, out.Scrub = timestamppb.Now(), svc.repair(st), scrubbed(st)
	out.Remotes, out.FormatLevel = remoteSummaries(st, out.Now.AsTime()), int32(st.Cluster.Level)
	for _, n := range st.Nodes {
		if n.State == catalog.NodeRemoved {
			continue
		}
		out.NodesTotal++
		if n.Up && !n.Report.Silent {
			out.NodesUp++
		}
		if n.Up {
			out.RawFreeBytes += n.Report.Free
		}
	}
	u, copies := st.SpaceUse(), int64(svc.policies.DefaultReplicas())
	out.RawTotalBytes, out.RawUsedBytes, out.RawReservedBytes, out.RawReclaimableBytes = u.Total, u.Used, u.Reserved, u.Reclaimable
	out.RawOtherBytes = u.Other
	out.DefaultReplicas, out.UsableTotalBytes, out.UsableFreeBytes = int32(copies), u.Total/copies, st.UsableFree(int(copies))
	out.Classes = classSpaces(st, svc.policies.DefaultReplicas())
	for _, p := range st.Processes {
		out.Processes = append(out.Processes, &atollv1.Process{
			Id: p.ID.String(), Host: p.Host, Pid: int32(p.PID), Roles: p.Roles, Api: p.APIForClients(), Nbd: p.NBD, Wire: p.Wire,
			Version: p.Version, Started: timestamppb.New(p.Started), Answering: p.ID == svc.session().ID(),
			Media: int32(p.Duty.Media), Work: p.Duty.Work,
		})
		last := out.Processes[len(out.Processes)-1]
		if last.Answering {
			last.Redis, last.S3 = svc.advertised(svc.redis.Addr()), svc.advertised(svc.s3Addr())
		}
		if answers, known := svc.router.Reachable(p); out.Stale && known {
			last.Reachable = &answers
		}
	}
	sort.Slice(out.Processes, func(i, j int) bool {
		return out.Processes[i].Started.AsTime().Before(out.Processes[j].Started.AsTime())
	})
}
