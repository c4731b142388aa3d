package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/storage/controller"
)

func (svc *clusterService) SetNode(ctx context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	id, state := atoll.NodeID(r.Id), catalog.NodeState(r.State)
	st := svc.cat.State()
	if _, is := st.Nodes[id]; !is {
		return nil, api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes`)
	}
	if r.DiskClass != nil {
		return svc.setNodeClass(ctx, r)
	}
	var err error
	switch state {
	case catalog.NodeActive:
	case catalog.NodeDraining:
		if err = controller.MayDrain(st, id, atoll.NodeID(r.Heir)); err != nil {
			return nil, api.WithHint(err, "the node is unchanged")
		}
		if r.Remove {
			if err := svc.inheritLabel(ctx, st.Nodes[id], st.Nodes[atoll.NodeID(r.Heir)]); err != nil {
				return nil, err
			}
		}
	case catalog.NodeRemoved:
		if err = svc.checkRemoval(ctx, id, r.Lost); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("state %q: want active, draining or removed: %w", r.State, atoll.ErrInvalid)
	}
	if state == catalog.NodeDraining {
		err = svc.cat.DrainNode(ctx, id, atoll.NodeID(r.Heir), r.Remove)
	} else {
		err = svc.cat.SetNodeState(ctx, id, state)
	}
	if err != nil {
		return nil, err
	}
	svc.log.Info("node set", "node", id, "state", state, "heir", r.Heir)
	return svc.node(ctx, id)
}

func (svc *clusterService) AddDisk(ctx context.Context, r *atollv1.AddDiskRequest) (*atollv1.Node, error) {
	if !svc.isNode {
		return nil, api.WithHint(fmt.Errorf("this server has no storage nodes: %w", atoll.ErrUnsupported), "start it with the role node")
	}
	if err := svc.keySource.CheckOutside(r.Path); err != nil {
		return nil, err
	}
	label := className(r.DiskClass)
	if err := checkLabel(label); err != nil {
		return nil, err
	}
	state := catalog.NodeActive
	if r.Standby && controller.LacksNodes(svc.cat.State()) {
		state = catalog.NodeDraining
	}
	id, err := svc.disks.Add(ctx, r.Path, state)
	if err == nil && label != "" {
		err = api.WithHint(svc.cat.SetNodeLabel(ctx, id, label), fmt.Sprintf(`the disk was added; run "atoll node set %d --class %s"`, id, label))
	}
	if err != nil {
		return nil, err
	}
	// The caller may name the node as a replacement next, which needs its first report.
	for end := time.Now().Add(disks.ReportTimeout); svc.cat.State().Nodes[id].Report.At.IsZero() && time.Now().Before(end); {
		if err := retry.Sleep(ctx, 10*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return svc.node(ctx, id)
}

// node returns one node as ListNodes does.
func (svc *clusterService) node(ctx context.Context, id atoll.NodeID) (*atollv1.Node, error) {
	list, err := svc.ListNodes(ctx, nil)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Nodes, func(n *atollv1.Node) bool { return n.Id == uint32(id) })
	if i < 0 {
		return nil, fmt.Errorf("node %d: %w", id, atoll.ErrNotExist)
	}
	return list.Nodes[i], nil
}

// moves fills in what becomes of nodes' copies.
func moves(st *catalog.State, nodes []*atollv1.Node) {
	byID := make(map[atoll.NodeID]*atollv1.Node, len(nodes))
	for _, m := range nodes {
		n := st.Nodes[atoll.NodeID(m.Id)]
		byID[n.ID] = m
		m.StrayBytes, m.Heir, m.Remove = n.Report.Stray, uint32(n.Heir), n.Remove
		if !n.Down.IsZero() {
			m.DownSince = timestamppb.New(n.Down)
		}
		if h := n.Report.Healing; h != nil {
			m.CopyBytes, m.CopiedBytes, m.CopyRate, m.CopyWaiting, m.CopyError = h.Bytes, h.Done, h.Rate, int32(h.Waiting), h.Err
		}
	}
	for _, set := range st.Copysets {
		for _, id := range set.Nodes {
			if m := byID[id]; m != nil {
				m.Copysets++
				if set.Leaving(id) {
					m.Leaving++
				}
			}
		}
		for _, mv := range set.Moves {
			if m := byID[mv.New]; m != nil {
				m.Joining++
				countIncoming(m, mv)
			}
		}
	}
}

// countIncoming adds a move to those of its new member, which stay sorted.
func countIncoming(n *atollv1.Node, mv catalog.Move) {
	i, found := slices.BinarySearchFunc(n.Incoming, mv, func(have *atollv1.NodeMove, mv catalog.Move) int {
		return cmp.Or(cmp.Compare(have.From, uint32(mv.Old)), cmp.Compare(have.Reason, string(mv.Why)))
	})
	if !found {
		n.Incoming = slices.Insert(n.Incoming, i, &atollv1.NodeMove{From: uint32(mv.Old), Reason: string(mv.Why)})
	}
	n.Incoming[i].Copysets++
}

// repair tells how far repair is, nil when there is nothing to repair.
func (svc *clusterService) repair(st *catalog.State) *atollv1.Repair {
	r := controller.Repairs(st, time.Now(), svc.repairFrom)
	if r.Moves == 0 && r.Stuck == 0 {
		return nil
	}
	out := &atollv1.Repair{Moves: int32(r.Moves), Lost: int32(r.Lost), Stuck: int32(r.Stuck), Bytes: r.Bytes, Rate: r.Rate}
	if r.Rate > 0 {
		out.Left = durationpb.New(time.Duration(float64(r.Bytes) / float64(r.Rate) * float64(time.Second)).Round(time.Second))
	}
	return out
}

// scrubbed sums up how far nodes are with verifying their copies; nil when none
// does.
func scrubbed(st *catalog.State) *atollv1.Scrub {
	out := &atollv1.Scrub{}
	var oldest time.Time
	known, never := 0, false
	for _, n := range st.Nodes {
		r := n.Report.Scrub
		if r == nil || !n.Up || n.State == catalog.NodeRemoved {
			continue
		}
		known++
		out.Damaged, out.Repaired = out.Damaged+r.Damaged, out.Repaired+r.Repaired
		if !r.Begun.IsZero() {
			out.Nodes++
			out.Bytes, out.OfBytes = out.Bytes+r.Bytes, out.OfBytes+n.Report.Held()
		}
		if never = never || r.Whole.IsZero(); oldest.IsZero() || r.Whole.Before(oldest) {
			oldest = r.Whole
		}
	}
	if known == 0 {
		return nil
	}
	if !never {
		out.Oldest = timestamppb.New(oldest)
	}
	return out
}

func (svc *clusterService) ListNodes(context.Context, *atollv1.ListNodesRequest) (*atollv1.ListNodesResponse, error) {
	local := map[atoll.NodeID]*disks.Disk{}
	for _, k := range svc.disks.List() {
		local[k.Record.ID] = k
	}
	var out []*atollv1.Node
	st := svc.cat.State()
	if !svc.monitor.HasQuorum() {
		st = svc.withSilentNodes(st)
	}
	for _, n := range st.Nodes {
		m := &atollv1.Node{
			Id: uint32(n.ID), State: string(n.State), Up: n.Up && !n.Report.Silent, Condition: disks.Condition(n), Host: n.Host, Rack: n.Rack, Address: n.Addr,
			Process: n.Process.String(), Disk: n.Disk.String(), TotalBytes: n.Report.Total, FreeBytes: n.Report.Free,
			Segments: int32(n.Report.Segments), OpenSegments: int32(n.Report.Open), Errors: n.Report.Errors,
			AppendP99: durationpb.New(n.Report.P99), DiskClass: n.Class(), Directory: n.Path,
		}
		if k := local[n.ID]; k != nil {
			m.Path, m.Directory = k.Path, k.Path
			if k.Fate != "" {
				m.Condition, m.Up = k.Fate, k.Node != nil
			}
		}
		out = append(out, m)
	}
	moves(st, out)
	sort.Slice(out, func(i, j int) bool { return out[i].Id < out[j].Id })
	return &atollv1.ListNodesResponse{Nodes: out}, nil
}

func (svc *clusterService) ListReplacementWarnings(_ context.Context, q *atollv1.ListReplacementWarningsRequest) (*atollv1.ListReplacementWarningsResponse, error) {
	old, known := svc.cat.State().Nodes[atoll.NodeID(q.Id)]
	if !known {
		return nil, fmt.Errorf("node %d: %w", q.Id, atoll.ErrNotExist)
	}
	if !svc.isNode { // AddDisk refuses.
		return &atollv1.ListReplacementWarningsResponse{}, nil
	}
	return &atollv1.ListReplacementWarningsResponse{Warnings: svc.disks.ReplacementWarnings(old, q.Path)}, nil
}
