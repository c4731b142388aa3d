package catalog

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ShardCopyset finds or makes a copyset with the members of like, only for segments of so many data shards.
// A lost node endangers shards sooner than replicas, and this lets repair tell them apart.
// Concurrent callers may make a set each, which does no harm.
func (c *CopysetRecords) ShardCopyset(ctx context.Context, like Copyset, data int) (Copyset, error) {
	ctx, done := bound(ctx)
	defer done()
	set, err := retryRacesFor(func() (Copyset, error) { return c.shardCopyset(ctx, like, data) })
	return set, wrapf(err, "make copyset for shards on nodes %v", like.Nodes)
}

func (c *CopysetRecords) shardCopyset(ctx context.Context, like Copyset, data int) (set Copyset, err error) {
	foreign := func(id atoll.NodeID) bool { return !slices.Contains(like.Nodes, id) }
	for _, s := range c.State().Copysets {
		open := s.Data == data && s.Depth() == 0 && len(s.Moves) == 0
		if open && s.ID > set.ID && len(s.Nodes) == len(like.Nodes) && !slices.ContainsFunc(s.Nodes, foreign) {
			set = s
		}
	}
	if set.ID != 0 {
		return set, nil
	}
	w := c.mark()
	id, t, err := c.nextCopyset(ctx, w)
	if err != nil {
		return set, err
	}
	set = Copyset{ID: id, Nodes: like.Nodes, Version: 1, Retired: true, Class: like.Class, Data: data}
	t.Then, t.Read = append(t.Then, Op{Key: copysetKey(id), Value: encode(w, set)}), []string{copysetKey(id)}
	res, err := c.applyToState(ctx, w, t)
	if err == errRaced {
		c.await(ctx, res.Got[0].Mod)
	}
	set.Rev = res.Rev
	return set, err
}
