package medium

import (
	"cmp"
	"context"
	"slices"
	"unsafe"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
)

// Clones and views hold no segment table. They look each segment up in the stored one, through the cache.

// cachedPart is what readers need of a chunk or delta.
type cachedPart struct {
	serial uint64
	rows   []cachedRow
}

type cachedRow struct {
	ordinal      atoll.Ordinal
	state        state
	data, parity uint8
	copyset      atoll.CopysetID
	length       atoll.BlockNo
	stored       atoll.BlockNo
	remap        Ref
	salt         crypt.Salt
}

func (c *cachedPart) memory() int { return len(c.rows) * int(unsafe.Sizeof(cachedRow{})) }

func newCachedPart(t *tablePart) *cachedPart {
	c := &cachedPart{serial: t.serial, rows: make([]cachedRow, len(t.rows))}
	for i, r := range t.rows {
		c.rows[i] = cachedRow{r.ordinal, r.State, uint8(r.Code.Data), uint8(r.Code.Parity), r.Copyset, r.Length, r.Stored, r.Remap, r.Salt}
	}
	return c
}

func (c *cachedPart) find(o atoll.Ordinal) (entry, bool) {
	i, ok := slices.BinarySearchFunc(c.rows, o, func(r cachedRow, o atoll.Ordinal) int { return cmp.Compare(r.ordinal, o) })
	if !ok {
		return entry{}, false
	}
	r := &c.rows[i]
	code := catalog.Code{Data: int(r.data), Parity: int(r.parity)}
	return entry{State: r.state, Code: code, Copyset: r.copyset, Length: r.length, Stored: r.stored, Remap: r.remap, Salt: r.salt}, true
}

// lookup returns the fields of a segment's entry that a cachedRow has.
func (m *manifest) lookup(o atoll.Ordinal, load func(partRef) (*cachedPart, error)) (entry, error) {
	at := m.chunk(o)
	if at.Ref.IsZero() {
		return entry{}, nil
	}
	chunk, err := load(at)
	if err != nil {
		return entry{}, err
	}
	for i := len(m.Deltas) - 1; i >= 0 && m.Deltas[i].Serial > chunk.serial; i-- {
		if o < m.Deltas[i].First || o > m.Deltas[i].Last {
			continue
		}
		delta, err := load(m.Deltas[i])
		if err != nil {
			return entry{}, err
		}
		if e, ok := delta.find(o); ok {
			return e, nil
		}
	}
	e, _ := chunk.find(o)
	return e, nil
}

// withHead returns a segment's entry in the manifest, unless the head knows more.
func (k *known) withHead(o atoll.Ordinal, e entry) entry {
	if late, ok := k.late[o]; ok && (e.State == stateNone || e.State == stateOpen) {
		return late
	}
	return e
}

// entry returns where k says that a segment is.
func (f *foreign) entry(ctx context.Context, k *known, o atoll.Ordinal) (entry, error) {
	e, err := k.man.lookup(o, func(at partRef) (*cachedPart, error) {
		return cached(f.opts.Cache, f.id, at.Ref, func() (*cachedPart, error) {
			t, err := at.read(f.id, f.blocks(ctx))
			if err != nil {
				return nil, f.opts.orLost(at.Ref.segment(f.id), err)
			}
			return newCachedPart(t), nil
		})
	})
	return k.withHead(o, e), err
}

// cachedEntry is like entry, but returns false instead of reading.
func (f *foreign) cachedEntry(k *known, o atoll.Ordinal) (entry, bool) {
	e, err := k.man.lookup(o, func(at partRef) (*cachedPart, error) {
		if part, ok := f.opts.Cache.get(f.id, at.Ref).(*cachedPart); ok {
			return part, nil
		}
		return nil, atoll.ErrNotExist
	})
	return k.withHead(o, e), err == nil
}
