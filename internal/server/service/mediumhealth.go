package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const fixNodes = `start the servers of the missing nodes ("atoll node ls")`

// GetMediumHealth runs at the primary. That a medium has failed is an answer;
// that it is slow to open, or busy, is an error.
func (svc *insightService) GetMediumHealth(ctx context.Context, r *atollv1.GetMediumHealthRequest) (*atollv1.GetMediumHealthResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.GetMediumHealthResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
		defer cancel()
		out := &atollv1.GetMediumHealthResponse{Redundancy: rec.Policy.Redundancy()}
		o, err := svc.media.AcquireTransient(ctx, rec)
		if err == nil {
			defer o.Release()
			err = cmp.Or(o.Medium().Err(), o.Slot().Err())
		}
		st := svc.cat.State()
		problems := controller.DefectsOf(st, rec.ID)
		switch failure, failed := failureOf(err); {
		case err == nil:
			placed, err := o.Medium().Placement(ctx)
			if err != nil {
				return nil, err
			}
			_, out.Server = servedBy(svc.cat, catalog.Head{Process: svc.session().ID()})
			problems = slices.DeleteFunc(problems, func(p catalog.Problem) bool { // The placement has newer information on these problems.
				return p.Code == string(catalog.DefectIncomplete) || p.Code == string(catalog.DefectInDoubt)
			})
			problems = append(problems, describeReplicas(out, st, rec.Policy, placed)...)
		case failed:
			problems = append(problems, failure)
		case controller.Summarize(problems).Grade != controller.Critical:
			return nil, err
		}
		if _, lost := controller.LossOf(st, rec.ID); lost { // These would advise starting nodes that were removed.
			problems = slices.DeleteFunc(problems, func(p catalog.Problem) bool { return p.Code == "data-unreadable" || p.Code == "medium-failed" })
		}
		if have, want := st.WritableReplicas(), settings.MinReplicas(st, &rec); have < want {
			problems = append(problems, mediaset.WaitingProblem(rec, have, want))
		}
		summary := controller.Summarize(problems)
		out.Health, out.Problems = string(summary.Grade), health.ProblemMessages(summary.Problems)
		return out, nil
	})
}

// failureOf returns the problem that an error of a medium shows, if it shows one.
func failureOf(err error) (p catalog.Problem, failed bool) {
	switch {
	case errors.Is(err, atoll.ErrUnavailable):
		p.Fix = fixNodes
	case errors.Is(err, atoll.ErrNoSpace):
		p.Fix = "free space or add a node"
	case errors.Is(err, atoll.ErrCorrupt):
		p.Fix = `"atoll verify" repairs what it can`
	default:
		return p, false
	}
	cause, _, _ := strings.Cut(err.Error(), "\n")
	return catalog.Problem{Code: "medium-failed", Severity: catalog.SeverityCritical, Text: "it cannot be used now: " + cause, Fix: cmp.Or(api.Hint(err), p.Fix)}, true
}

// describeReplicas fills in the nodes of a medium and how many of them may fail, and returns
// what is wrong with its replicas.
func describeReplicas(out *atollv1.GetMediumHealthResponse, st *catalog.State, policy catalog.Policy, placed []medium.Placement) []catalog.Problem {
	nodes := replicaNodes{st, map[atoll.NodeID]*atollv1.ReplicaNode{}}
	var short, unreadable int
	for _, p := range placed {
		set := st.Copysets[p.Copyset]
		good, needed, wanted := nodes.add(set, p), 1, policy.Replicas
		if p.Code.Data != 0 {
			needed, wanted = p.Code.Data, p.Code.Data+p.Code.Parity
		} else if p.Inherited { // The ancestor has a policy of its own.
			wanted = len(set.Nodes)
		}
		if out.Tolerates == nil || int32(good-needed) < *out.Tolerates {
			out.Tolerates = proto.Int32(int32(good - needed))
		}
		if good < needed {
			unreadable += p.Segments
		} else if good < wanted {
			short += p.Segments
		}
	}
	for _, id := range slices.Sorted(maps.Keys(nodes.byID)) {
		out.Nodes = append(out.Nodes, nodes.byID[id])
	}
	var problems []catalog.Problem
	if unreadable > 0 {
		problems = append(problems, catalog.Problem{
			Code: "data-unreadable", Severity: catalog.SeverityCritical, Text: fmt.Sprintf("segments with too few replicas to be read: %d", unreadable), Fix: fixNodes,
		})
	}
	if short > 0 {
		problems = append(problems, catalog.Problem{
			Code: "replicas-missing", Severity: catalog.SeverityDegraded, Text: fmt.Sprintf("segments with fewer replicas than wanted: %d", short),
			Fix: `repair is automatic when there are enough nodes; "atoll node ls" shows the progress`,
		})
	}
	return problems
}

// replicaNodes adds up what each node holds of a medium.
type replicaNodes struct {
	st   *catalog.State
	byID map[atoll.NodeID]*atollv1.ReplicaNode
}

// add counts segments at the members of their copyset, and returns how many can serve them.
func (r replicaNodes) add(set catalog.Copyset, p medium.Placement) (good int) {
	for _, id := range set.Nodes {
		n := r.node(id)
		if p.Inherited {
			n.Inherited += int32(p.Segments)
		} else {
			n.Segments, n.Bytes = n.Segments+int32(p.Segments), n.Bytes+p.NodeBytes
		}
		if set.Leaving(id) {
			n.Outgoing += int32(p.Segments)
		}
		if slices.Contains(p.Unverified, id) || r.st.Nodes[id].Counter.Reverted {
			n.Unverified += int32(p.Segments)
		} else if n.Up {
			good++
		}
	}
	for _, move := range set.Moves {
		r.node(move.New).Incoming += int32(p.Segments)
	}
	if good == 0 && r.lacksOnlyFooters(set, p) {
		return 1
	}
	return good
}

// lacksOnlyFooters reports whether segments count as readable although no replica is verified. A recovery on full
// disks leaves them so. It does not record which replicas were whole, so most must be up.
func (r replicaNodes) lacksOnlyFooters(set catalog.Copyset, p medium.Placement) bool {
	up := 0
	for _, id := range set.Nodes {
		if !slices.Contains(p.Unverified, id) {
			return false
		}
		if r.node(id).Up {
			up++
		}
	}
	return p.Code.Data == 0 && 2*up > len(set.Nodes)
}

func (r replicaNodes) node(id atoll.NodeID) *atollv1.ReplicaNode {
	if r.byID[id] == nil {
		n := r.st.Nodes[id]
		r.byID[id] = &atollv1.ReplicaNode{
			Id: uint32(id), Host: n.Host, Directory: n.Path, Rack: n.Rack,
			Condition: disks.Condition(n), Up: n.Up && !n.Report.Silent && n.State != catalog.NodeRemoved,
		}
	}
	return r.byID[id]
}
