package controller

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// A move carries at most 1/unitShare of its target's disk (D11).
	unitShare = 32
	// A set is not split to use a gap of less than 1/gapShare of what could be moved at once.
	gapShare = 4
	// maxHalvings bounds how often one plan halves a set, and splitsPerPlan how many sets it splits.
	maxHalvings   = 6
	splitsPerPlan = 8
)

// splitSet is a copyset that the planner wants divided into 1<<halvings parts.
type splitSet struct {
	set      catalog.Copyset
	halvings int
}

// unit returns the most bytes that one move should bring to a node.
func unit(n catalog.Node) int64 { return n.Report.Total / unitShare }

// divisible reports whether a split of a set is possible now, and could make it smaller.
func (r *repairer) divisible(set catalog.Copyset) bool {
	size := r.space.sizes[set.ID]
	allowed := len(set.Moves) == 0 && set.Depth() < catalog.MaxSplitDepth
	return allowed && size.Bytes > 0 && !size.Single
}

// minMove returns the space that a node needs to take a set, or a part of it that is worth a move.
func (r *repairer) minMove(set catalog.Copyset, to catalog.Node) int64 {
	if r.divisible(set) {
		return min(r.space.toCopy(set, to.ID), unit(to)/gapShare)
	}
	return r.space.toCopy(set, to.ID)
}

// fits reports whether a node has the space for minMove.
func (r *repairer) fits(set catalog.Copyset, to catalog.Node) bool {
	return r.minMove(set, to) <= max(r.space.spare(to), 0)
}

// split plans to divide a set into parts of at most limit bytes on average.
func (r *repairer) split(set catalog.Copyset, limit int64) {
	halvings, allowed := 1, min(maxHalvings, catalog.MaxSplitDepth-set.Depth())
	for halvings < allowed && r.space.sizes[set.ID].Bytes>>halvings > limit {
		halvings++
	}
	if len(r.out.Split) < splitsPerPlan {
		r.out.Split = append(r.out.Split, splitSet{set, halvings})
	}
}

// split halves a set, and then both halves, so many times. It may stop anywhere, as each step is complete in itself.
func (c *Controller) split(ctx context.Context, set catalog.Copyset, halvings int) error {
	if halvings == 0 {
		return nil
	}
	rest, half, err := c.cat.SplitCopyset(ctx, set)
	if err != nil {
		return err
	}
	if err := c.split(ctx, rest, halvings-1); err != nil {
		return err
	}
	return c.split(ctx, half, halvings-1)
}
