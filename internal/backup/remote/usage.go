package remote

import (
	"context"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// packBatch is a range of a medium's packs, as listed.
type packBatch struct {
	after *packID // after is nil in the first batch.
	last  packID
	final bool // The range has no upper end.
	packs map[packID][]generation
}

// listPacks lists up to limit packs that follow after.
func (r *Remote) listPacks(ctx context.Context, m mediumDir, after *packID, limit int) (*packBatch, error) {
	b := &packBatch{after: after, final: true, packs: map[packID][]generation{}}
	var afterName string
	if after != nil {
		afterName = m.packName(*after) + afterAll
	}
	err := r.store.List(ctx, m.under(packsPrefix), afterName, func(o objstore.Object) bool {
		g, ok := m.parseGeneration(o)
		if !ok {
			return true
		}
		b.final = len(b.packs) < limit || g.id == b.last
		if b.final {
			b.packs[g.id], b.last = append(b.packs[g.id], g), g.id
		}
		return b.final
	})
	return b, err
}

// eachPackBatch passes all packs of a medium to fn, in batches whose ranges leave no gap.
func (r *Remote) eachPackBatch(ctx context.Context, m mediumDir, fn func(*packBatch) error) error {
	var after *packID
	for {
		b, err := r.listPacks(ctx, m, after, r.batchPacks)
		if err == nil {
			err = fn(b)
		}
		if err != nil || b.final {
			return err
		}
		last := b.last
		after = &last
	}
}

func (b *packBatch) covers(id packID) bool {
	pastStart := b.after == nil || id.compare(*b.after) > 0
	return pastStart && (b.final || id.compare(b.last) <= 0)
}

// hasWhole reports whether a generation of the pack is listed with its right size.
func (b *packBatch) hasWhole(p packRef) bool {
	return slices.ContainsFunc(b.packs[p.packID], func(g generation) bool { return g.whole(p) })
}

// packUse is what indexes need of a pack.
type packUse struct {
	pack  packRef
	slots slotSet
}

// usage is what indexes need of some packs.
type usage map[packID]*packUse

func (u usage) add(e extent) {
	use := u[e.pack.packID]
	if use == nil {
		use = &packUse{pack: e.pack}
		u[e.pack.packID] = use
	}
	use.slots.add(e)
}

// addIndex adds what an index needs of a batch's range.
func (u usage) addIndex(index cursor, b *packBatch) error {
	return index.each(func(e extent) error {
		if b.covers(e.pack.packID) {
			u.add(e)
		}
		return nil
	})
}

func (u usage) sorted() []*packUse {
	return slices.SortedFunc(maps.Values(u), func(a, b *packUse) int { return a.pack.compare(b.pack.packID) })
}
