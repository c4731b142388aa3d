package remote

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// checkedPacks is how many listed objects findLost holds at a time, with 24 bytes for each.
const checkedPacks = 200_000

// listedPack is a generation that may be whole.
type listedPack struct {
	id   packID
	size int64 // size is anySize for a later generation, whose name has shown it to be whole.
}

const anySize = -1

// findLost calls lost, perhaps repeatedly, for each pack that an index needs and that is not listed
// with its size under prefix, or is archived. It reads the index once for every
// checkedPacks objects.
func (r *Remote) findLost(ctx context.Context, m mediumDir, prefix string, index func() cursor, lost func(packID)) error {
	var listed []listedPack
	var after string
	for b := (packBatch{}); !b.final; {
		listed, b.final = listed[:0], true
		err := r.store.List(ctx, prefix, after, func(o objstore.Object) bool {
			g, ok := m.parseGeneration(o)
			if !ok {
				return true
			}
			b.final = len(listed) < r.checkedPacks || g.id == b.last
			if !b.final {
				return false
			}
			b.last = g.id
			if g.Archived {
				return true
			}
			if g.dropped == 0 {
				listed = append(listed, listedPack{g.id, g.Size})
			} else if g.Size == int64(g.size) {
				listed = append(listed, listedPack{g.id, anySize})
			}
			return true
		})
		if err != nil {
			return err
		}
		err = index().each(func(e extent) error {
			if b.covers(e.pack.packID) && !listedWhole(listed, e.pack) {
				lost(e.pack.packID)
			}
			return nil
		})
		if err != nil {
			return err
		}
		last := b.last
		b.after, after = &last, m.packName(last)+afterAll
	}
	return nil
}

func listedWhole(listed []listedPack, p packRef) bool {
	i, _ := slices.BinarySearchFunc(listed, p.packID, func(l listedPack, id packID) int { return l.id.compare(id) })
	for ; i < len(listed) && listed[i].id == p.packID; i++ {
		if listed[i].size == anySize || listed[i].size == int64(p.size) {
			return true
		}
	}
	return false
}
