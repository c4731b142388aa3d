package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// recordCopysets gives every segment a copyset whose members hold it. It may be repeated.
func (c *comparer) recordCopysets(ctx context.Context, st *catalog.State, inv *inventory, found map[atoll.MediumID]medium.Found) error {
	var noted []catalog.Copyset
	var segs []controller.FoundSegment
	for id, f := range found {
		noted = append(noted, f.Sets...)
		segs = append(segs, holdersOf(st, inv.media[id], f.Head.Dropped)...)
	}
	if err := findShards(ctx, c.w.nodes, st, segs, found); err != nil {
		return err
	}
	sets := controller.FoundSets(st, noted, segs, func(id atoll.NodeID) bool { return inv.nodes[id] })
	for _, set := range sets { // All ids that segments name are taken before a split needs a new one.
		if err := c.w.cat.PutFoundCopyset(ctx, set.Copyset); err != nil {
			return err
		}
	}
	for _, set := range sets {
		if err := recordHalves(ctx, c.w.cat, c.w.cat.PutFoundCopyset, c.w.cat.State().Copysets[set.ID], set); err != nil {
			return err
		}
	}
	return nil
}

// recordHalves splits a set as it was found, and gives each part its members through put.
func recordHalves(ctx context.Context, cat *catalog.Catalog, put func(context.Context, catalog.Copyset) error, set catalog.Copyset, found controller.FoundSet) error {
	if set.ID == 0 || set.Depth() != found.Depth() {
		return fmt.Errorf("record the parts of copyset %v: %w", found.Root(), atoll.ErrConflict)
	}
	if found.Halves == nil {
		if slices.Equal(set.Nodes, found.Nodes) {
			return nil
		}
		set.Nodes = found.Nodes
		return put(ctx, set)
	}
	rest, half, err := cat.SplitCopyset(ctx, set)
	if err != nil {
		return err
	}
	if err := recordHalves(ctx, cat, put, rest, found.Halves[0]); err != nil {
		return err
	}
	return recordHalves(ctx, cat, put, half, found.Halves[1])
}

// holdersOf groups a medium's replicas by segment. It leaves out what says nothing about members: the unfinished
// copy of an interrupted move, and dropped segments of known copysets, which moves leave behind.
func holdersOf(st *catalog.State, replicas []stream.Copy, dropped []atoll.SegmentID) (out []controller.FoundSegment) {
	sealed, holders := map[atoll.SegmentID]atoll.BlockNo{}, map[atoll.SegmentID][]atoll.NodeID{}
	for _, r := range replicas {
		if r.Sealed {
			sealed[r.Seg] = max(sealed[r.Seg], r.Length)
		}
	}
	for _, r := range replicas {
		if r.Sealed || r.Length >= sealed[r.Seg] {
			holders[r.Seg] = append(holders[r.Seg], r.Node)
		}
	}
	for seg, ids := range holders {
		if !slices.Contains(dropped, seg) || st.CopysetOf(seg).ID == 0 {
			_, closed := sealed[seg]
			out = append(out, controller.FoundSegment{ID: seg, Holders: ids, Open: !closed})
		}
	}
	return out
}

// findShards looks at the segments that are on other nodes than the catalog says. Members may also have changed
// positions among themselves, so it looks at one segment that may be coded in each 1/1024 of a copyset too.
func findShards(ctx context.Context, nodes *stream.Nodes, st *catalog.State, segs []controller.FoundSegment, found map[atoll.MediumID]medium.Found) error {
	coded := len(st.Codes) > 0
	for _, f := range found {
		coded = coded || f.Record == nil || mayHoldShards(f.Record)
	}
	if !coded {
		return nil
	}
	const samples = 1 << 10
	sampled := map[[2]uint32]bool{}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(compareWorkers)
	for i, s := range segs {
		set, rec := st.CopysetOf(s.ID), found[s.ID.Medium].Record
		moved := slices.ContainsFunc(s.Holders, func(id atoll.NodeID) bool { return !slices.Contains(set.Nodes, id) })
		mayBeCoded := set.Data > 0 || rec != nil && mayHoldShards(rec)
		part := [2]uint32{uint32(set.ID), catalog.SplitHash(s.ID) % samples}
		if moved || mayBeCoded && !sampled[part] {
			sampled[part] = sampled[part] || mayBeCoded
			all.Go(func() error { return findPlaces(ctx, nodes, &segs[i]) })
		}
	}
	return all.Wait()
}

func mayHoldShards(m *catalog.Medium) bool {
	return m.Policy.SealedCode().Data > 0 || len(m.FormerCodes) > 0
}

// findPlaces reads from a segment's first headers whether it is coded, and which shard each holder has. It passes
// over replicas that are empty or damaged.
func findPlaces(ctx context.Context, nodes *stream.Nodes, s *controller.FoundSegment) error {
	s.Places = map[atoll.NodeID]int{}
	for _, id := range s.Holders {
		shape, shard, err := shardAt(ctx, nodes, id, s.ID)
		progress.From(ctx).Add(progress.Replicas, 1)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, atoll.ErrUnreachable), errors.Is(err, atoll.ErrTimeout), errors.Is(err, atoll.ErrBusy), errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("look at segment %v on node %v: %w", s.ID, id, err)
		case err != nil:
		case !shape.IsCoded():
			return nil
		default:
			s.Code, s.Places[id] = catalog.Code{Data: shape.Data, Parity: shape.Parity}, shape.MemberOf(s.ID.Ordinal, shard)
		}
	}
	return nil
}

func shardAt(ctx context.Context, nodes *stream.Nodes, id atoll.NodeID, seg atoll.SegmentID) (shape segment.Shape, shard int, err error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	node, err := nodes.Node(id)
	if err != nil {
		return shape, 0, err
	}
	buf, err := node.Index(ctx, seg, 0, 1)
	if err != nil {
		return shape, 0, err
	}
	defer buf.Release()
	h, err := segment.ParseHeader(buf.Bytes())
	if err == nil {
		shape, shard, _, err = segment.ParseShard(h)
	}
	return shape, shard, err
}
