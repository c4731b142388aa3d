package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// deleteSlice is how long one medium's segments are deleted before the next medium's are.
// With passTimeout, it bounds how many media a pass makes plans for.
const deleteSlice = 10 * time.Second

// errUnfinished says that a deletion continues in the next pass.
var errUnfinished = errors.New("segments are left")

// deletionPlan is what a listing has found of a medium. A long deletion keeps it from pass to pass.
// Only the listing at its end proves that nothing is left.
type deletionPlan struct {
	epoch    atoll.Epoch
	segs     []atoll.SegmentID
	replicas []stream.Copy
	holders  map[atoll.SegmentID][]atoll.NodeID
	done     int // So many of segs are deleted.
}

type deletionPlans map[atoll.MediumID]*deletionPlan

// resumeDeletion takes a medium's plan out of plans, or makes one.
func (c *Controller) resumeDeletion(ctx context.Context, id atoll.MediumID, plans deletionPlans) (*deletionPlan, error) {
	plan := plans[id]
	if plan == nil {
		return c.planDeletion(ctx, id)
	}
	delete(plans, id)
	return plan, nil
}

func (c *Controller) planDeletion(ctx context.Context, id atoll.MediumID) (*deletionPlan, error) {
	replicas, unlisted := c.nodes.List(ctx, id)
	if unlisted != nil {
		unlisted = fmt.Errorf("wait for every node to report its segments: %w", unlisted)
		if len(replicas) == 0 {
			return nil, unlisted
		}
	}
	head, err := c.cat.AcquireDeleting(ctx, id, c.session)
	if err != nil {
		return nil, err
	}
	segs, err := segments(id, head, replicas)
	if err != nil {
		return nil, err
	}
	if unlisted != nil {
		c.freeReplicas(ctx, replicas, head.Epoch)
		return nil, unlisted
	}
	holders := make(map[atoll.SegmentID][]atoll.NodeID, len(segs))
	for _, r := range replicas {
		holders[r.Seg] = append(holders[r.Seg], r.Node)
	}
	return &deletionPlan{epoch: head.Epoch, segs: segs, replicas: replicas, holders: holders}, nil
}

// deletePlanned deletes the next segments of a plan. It returns errUnfinished after deleteSlice.
func (c *Controller) deletePlanned(ctx context.Context, m catalog.Medium, plan *deletionPlan) error {
	for began := time.Now(); plan.done < len(plan.segs); plan.done++ {
		seg := plan.segs[plan.done]
		if time.Since(began) >= deleteSlice {
			return errUnfinished
		}
		if !c.session.Valid() {
			return fmt.Errorf("delete segment %v: %w", seg, atoll.ErrFenced)
		}
		if err := c.deleteSegment(ctx, seg, plan.epoch); err != nil {
			return fmt.Errorf("delete segment %v: %w", seg, err)
		}
		for _, node := range plan.holders[seg] { // Former members may hold it too.
			if slices.Contains(c.cat.State().CopysetOf(seg).Nodes, node) {
				continue
			}
			if err := c.nodes.DeleteCopy(ctx, node, seg, plan.epoch); err != nil {
				return fmt.Errorf("delete segment %v on node %v: %w", seg, node, err)
			}
		}
		delete(plan.holders, seg)
		c.metrics.deleted()
		c.log.InfoContext(ctx, "segment deleted", "seg", seg, "epoch", plan.epoch, "name", m.Name)
	}
	return nil
}

// remaining returns the replicas of the segments that are not deleted yet.
func (p *deletionPlan) remaining() []stream.Copy {
	p.replicas = slices.DeleteFunc(p.replicas, func(r stream.Copy) bool { return p.holders[r.Seg] == nil })
	return p.replicas
}
