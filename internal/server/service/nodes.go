package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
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

// SetNode implements api.Backend.
func (b *Backend) SetNode(ctx context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	id, state := atoll.NodeID(r.Id), catalog.NodeState(r.State)
	st := b.cat.State()
	if _, is := st.Nodes[id]; !is {
		return nil, api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes`)
	}
	if r.DiskClass != nil {
		return b.setNodeClass(ctx, r)
	}
	var err error
	switch state {
	case catalog.NodeActive:
	case catalog.NodeDraining:
		if err = controller.MayDrain(st, id, atoll.NodeID(r.Heir)); err != nil {
			return nil, api.WithHint(err, "the node is unchanged")
		}
		if r.Remove {
			if err := b.inheritLabel(ctx, st.Nodes[id], st.Nodes[atoll.NodeID(r.Heir)]); err != nil {
				return nil, err
			}
		}
	case catalog.NodeRemoved:
		if err = b.checkRemoval(ctx, id, r.Lost); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("state %q: want active, draining or removed: %w", r.State, atoll.ErrInvalid)
	}
	if state == catalog.NodeDraining {
		err = b.cat.DrainNode(ctx, id, atoll.NodeID(r.Heir), r.Remove)
	} else {
		err = b.cat.SetNodeState(ctx, id, state)
	}
	if err != nil {
		return nil, err
	}
	b.log.Info("node set", "node", id, "state", state, "heir", r.Heir)
	return b.node(ctx, id)
}

// AddDisk implements api.Backend.
func (b *Backend) AddDisk(ctx context.Context, r *atollv1.AddDiskRequest) (*atollv1.Node, error) {
	if !b.opts.Node {
		return nil, api.WithHint(fmt.Errorf("this server has no storage nodes: %w", atoll.ErrUnsupported), "start it with the role node")
	}
	if err := b.opts.KeySource.CheckOutside(r.Path); err != nil {
		return nil, err
	}
	label := className(r.DiskClass)
	if err := b.checkLabel(label); err != nil {
		return nil, err
	}
	state := catalog.NodeActive
	if r.Standby && controller.LacksNodes(b.cat.State()) {
		state = catalog.NodeDraining
	}
	id, err := b.disks.Add(ctx, r.Path, state)
	if err == nil && label != "" {
		err = api.WithHint(b.cat.SetNodeLabel(ctx, id, label), fmt.Sprintf(`the disk was added; run "atoll node set %d --class %s"`, id, label))
	}
	if err != nil {
		return nil, err
	}
	// The caller may name the node as a replacement next, which needs its first report.
	for end := time.Now().Add(disks.ReportTimeout); b.cat.State().Nodes[id].Report.At.IsZero() && time.Now().Before(end); {
		if err := retry.Sleep(ctx, 10*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return b.node(ctx, id)
}

// node returns one node as Nodes does.
func (b *Backend) node(ctx context.Context, id atoll.NodeID) (*atollv1.Node, error) {
	nodes, err := b.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(nodes, func(n *atollv1.Node) bool { return n.Id == uint32(id) })
	if i < 0 {
		return nil, fmt.Errorf("node %d: %w", id, atoll.ErrNotExist)
	}
	return nodes[i], nil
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
func (b *Backend) repair(st *catalog.State) *atollv1.Repair {
	r := controller.Repairs(st, time.Now(), b.opts.RepairFrom)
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
