package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/storage/controller"
)

func (svc *clusterService) ListLosses(ctx context.Context, r *atollv1.ListLossesRequest) (*atollv1.ListLossesResponse, error) {
	st, id := svc.cat.State(), atoll.NodeID(r.Node)
	if err := checkDownOrDrained(st, id); err != nil {
		return nil, err
	}
	losses, err := maintenance.FindLosses(ctx, svc.cat, svc.media.MediumOptions().Nodes, st, id)
	if err != nil {
		return nil, fmt.Errorf("find the media on node %v: %w", id, err)
	}
	out := &atollv1.ListLossesResponse{}
	for _, l := range losses {
		m := l.Medium
		out.Losses = append(out.Losses, &atollv1.Loss{
			Id: m.ID.String(), Name: m.Name, Kind: string(m.Kind), State: string(m.State), Extent: string(l.Extent), Bytes: l.Bytes, Unsealed: l.Unsealed,
		})
	}
	slices.SortFunc(out.Losses, func(x, y *atollv1.Loss) int { return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Id, y.Id)) })
	return out, nil
}

// checkDownOrDrained refuses a node that is unknown, or whose data can still be copied from it.
func checkDownOrDrained(st *catalog.State, id atoll.NodeID) error {
	switch err := controller.MayRemove(st, id); {
	case errors.Is(err, atoll.ErrNotExist):
		return api.WithHint(err, `"atoll node ls" lists the nodes`)
	case errors.Is(err, atoll.ErrBusy):
		return api.WithHint(err, fmt.Sprintf(`"atoll node drain %d --wait" moves its data to other nodes`, id))
	}
	return nil
}

// checkRemoval returns why a node cannot be removed. With lost, the operator accepts that media lose data.
func (svc *clusterService) checkRemoval(ctx context.Context, id atoll.NodeID, lost bool) error {
	st := svc.cat.State()
	if lost || st.Nodes[id].State == catalog.NodeRemoved {
		return checkDownOrDrained(st, id)
	}
	r, err := svc.ListLosses(ctx, &atollv1.ListLossesRequest{Node: uint32(id)})
	if err != nil {
		return err
	}
	// A restored catalog does not know all media yet.
	unsure := st.Restored != nil && len(controller.UnreadableWithout(st, id)) > 0
	if len(r.Losses) > 0 || unsure {
		return api.WithHint(fmt.Errorf("remove node %v: data would be lost: %w", id, atoll.ErrUnavailable),
			fmt.Sprintf(`if it cannot come back, "atoll node remove %d --lost" shows what and asks`, id))
	}
	if svc.cat.State().Nodes[id].Rev != st.Nodes[id].Rev { // The node may have come back and taken data.
		return svc.checkRemoval(ctx, id, lost)
	}
	return nil
}
