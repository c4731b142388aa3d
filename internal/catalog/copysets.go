package catalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// EnsureCopyset finds or makes the copyset with exactly these members, in any
// order. One that was retired takes new segments again. ErrInvalid for no
// members, too many or the same twice; ErrNotExist for an unknown node.
func (c *CopysetRecords) EnsureCopyset(ctx context.Context, nodes []atoll.NodeID) (Copyset, error) {
	sorted := slices.Clone(nodes)
	slices.Sort(sorted)
	if len(sorted) == 0 || len(sorted) > atoll.MaxShards || len(slices.Compact(slices.Clone(sorted))) != len(sorted) {
		return Copyset{}, fmt.Errorf("make copyset of nodes %v: want 1 to %d different ones: %w",
			nodes, atoll.MaxShards, atoll.ErrInvalid)
	}
	ctx, done := bound(ctx)
	defer done()
	set, err := retryRacesFor(func() (Copyset, error) { return c.ensureCopyset(ctx, sorted) })
	return set, wrapf(err, "make copyset of nodes %v", sorted)
}

func (c *CopysetRecords) ensureCopyset(ctx context.Context, nodes []atoll.NodeID) (Copyset, error) {
	got, err := c.read(ctx, membersKey(nodes), keyLastSet)
	if err != nil {
		return Copyset{}, err
	}
	if got[0].Mod != 0 {
		var id atoll.CopysetID
		if err := decode(got[0], &id); err != nil {
			return Copyset{}, err
		}
		return c.retire(ctx, id, false)
	}
	var last atoll.CopysetID
	if err := decodeOptional(got[1], &last); err != nil {
		return Copyset{}, err
	}
	return c.newCopyset(ctx, Copyset{ID: last + 1, Nodes: nodes, Version: 1}, got[1].Mod)
}

func (c *CopysetRecords) newCopyset(ctx context.Context, set Copyset, lastRev int64) (Copyset, error) {
	w := c.mark()
	t := Txn{
		If: []Cmp{{Key: keyLastSet, Rev: lastRev}, {Key: membersKey(set.Nodes)}},
		Then: []Op{
			{Key: keyLastSet, Value: encode(w, set.ID)},
			{Key: membersKey(set.Nodes), Value: encode(w, set.ID)},
			{Key: copysetKey(set.ID), Value: encode(w, set)},
		},
		Read: []string{copysetKey(set.ID)},
	}
	for _, n := range set.Nodes {
		t.If = append(t.If, Cmp{Key: nodeKey(n), Kind: IfExists})
		t.Read = append(t.Read, nodeKey(n))
	}
	res, ok, err := c.commit(ctx, w, t)
	if err != nil {
		return Copyset{}, err
	}
	for i, kv := range res.Got[1:] {
		if kv.Mod == 0 {
			return Copyset{}, fmt.Errorf("node %v: %w", set.Nodes[i], atoll.ErrNotExist)
		}
	}
	if !ok {
		return Copyset{}, errRaced
	}
	set.Rev = res.Rev
	c.await(ctx, res.Rev)
	return set, nil
}

// RetireCopyset says whether a copyset takes no new segments. What it holds
// stays where it is. ErrNotExist; ErrBusy while a member is being replaced.
func (c *CopysetRecords) RetireCopyset(ctx context.Context, id atoll.CopysetID, retired bool) (Copyset, error) {
	ctx, done := bound(ctx)
	defer done()
	set, err := retryRacesFor(func() (Copyset, error) { return c.retire(ctx, id, retired) })
	return set, wrapf(err, "retire copyset %v", id)
}

// retire sets Retired; errRaced if the record changed meanwhile.
func (c *CopysetRecords) retire(ctx context.Context, id atoll.CopysetID, retired bool) (Copyset, error) {
	got, err := c.read(ctx, copysetKey(id))
	if err != nil {
		return Copyset{}, err
	}
	if got[0].Mod == 0 {
		return Copyset{}, fmt.Errorf("copyset %v: %w", id, atoll.ErrNotExist)
	}
	var set Copyset
	if err := decode(got[0], &set); err != nil {
		return Copyset{}, err
	}
	set.Rev = got[0].Mod
	if len(set.Moves) > 0 && !retired {
		return Copyset{}, fmt.Errorf("a member is being replaced: %w", atoll.ErrBusy)
	}
	if !retired && !set.takesReplicas() { // It was split after the caller had read the index.
		return Copyset{}, errRaced
	}
	if set.Retired == retired {
		c.await(ctx, set.Rev)
		return set, nil
	}
	set.Retired = retired
	_, err = c.putStateAt(ctx, got[0].Key, got[0].Mod, set)
	return set, err
}
