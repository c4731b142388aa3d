package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MaxSplitDepth is how often the segments of one copyset can be halved.
const MaxSplitDepth = 14

// Part says which segments a copyset received when it was split off: those whose ids name Root,
// and whose SplitHash has Bits as its lowest Depth bits.
type Part struct {
	Root  atoll.CopysetID `json:"root"`
	Depth int             `json:"depth"`
	Bits  uint32          `json:"bits"`
}

// SplitHash returns the bits that assign a segment to a part of its copyset. It is part of the stored format.
func SplitHash(seg atoll.SegmentID) uint32 {
	x := uint64(seg.Medium) + uint64(seg.Ordinal)*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return uint32(x ^ x>>31)
}

// Root returns the copyset that the ids of the set's segments name.
func (s Copyset) Root() atoll.CopysetID { return cmp.Or(s.Part.Root, s.ID) }

// Depth returns how many bits of SplitHash the set's segments share. It is 0 for a set that no split has touched.
func (s Copyset) Depth() int { return s.Part.Depth + len(s.Splits) }

// Contains reports whether a segment belongs to the set.
func (s Copyset) Contains(seg atoll.SegmentID) bool {
	return seg.Copyset == s.Root() && SplitHash(seg)&(1<<uint(s.Depth())-1) == s.Part.Bits
}

// Halves returns the set after a split, and the new set with the given id that takes half of its segments.
func (s Copyset) Halves(id atoll.CopysetID) (rest, half Copyset) {
	s.Retired = true
	rest, half = s.clone(), s.clone()
	rest.Splits = append(slices.Clone(s.Splits), id)
	half.ID, half.Splits = id, nil
	half.Part = Part{Root: s.Root(), Depth: s.Depth() + 1, Bits: s.Part.Bits | 1<<uint(s.Depth())}
	return rest, half
}

// takesReplicas reports whether writers may ever choose the set. The others stay retired, and out of the index of members.
func (s Copyset) takesReplicas() bool { return s.Depth() == 0 && s.Data == 0 }

// CopysetOf returns the copyset whose members hold a segment. Its ID is 0 if the state does not have it.
func (st *State) CopysetOf(seg atoll.SegmentID) Copyset {
	set := st.Copysets[seg.Copyset]
	if len(set.Splits) == 0 {
		return set
	}
	hash, next := SplitHash(seg), 0
	for depth := 0; depth < MaxSplitDepth && next < len(set.Splits); depth++ {
		if hash>>depth&1 == 0 {
			next++
		} else {
			set, next = st.Copysets[set.Splits[next]], 0
		}
	}
	return set
}

// PartsOf returns the copysets that now hold what a set held when it had been split so many times.
func (st *State) PartsOf(id atoll.CopysetID, splits int) []Copyset {
	set, known := st.Copysets[id]
	if !known {
		return nil
	}
	parts := []Copyset{set}
	for i, half := range set.Splits {
		if i >= splits && half > id {
			parts = append(parts, st.PartsOf(half, 0)...)
		}
	}
	return parts
}

// SplitCopyset gives half of a set's segments to a new copyset with the same members, in one transaction (K9).
// No data moves, and neither half takes new segments again. It returns ErrInvalid during a move or at MaxSplitDepth,
// and ErrConflict if the set has changed since it was read.
func (c *CopysetRecords) SplitCopyset(ctx context.Context, set Copyset) (rest, half Copyset, err error) {
	switch {
	case len(set.Moves) > 0:
		err = fmt.Errorf("a member is being replaced: %w", atoll.ErrInvalid)
	case set.Depth() >= MaxSplitDepth:
		err = fmt.Errorf("it was halved %d times already: %w", set.Depth(), atoll.ErrInvalid)
	default:
		rest, half, err = c.splitCopyset(ctx, set)
	}
	if err != nil {
		return Copyset{}, Copyset{}, fmt.Errorf("split copyset %v: %w", set.ID, err)
	}
	return rest, half, nil
}

func (c *CopysetRecords) splitCopyset(ctx context.Context, set Copyset) (rest, half Copyset, err error) {
	ctx, done := bound(ctx)
	defer done()
	err = retryRaces(func() error {
		listed, index, err := c.listed(ctx, set, set)
		if err != nil {
			return err
		}
		w := c.mark()
		id, t, err := c.nextCopyset(ctx, w)
		if err != nil {
			return err
		}
		rest, half = set.Halves(id)
		t.If = append(t.If, Cmp{Key: copysetKey(set.ID), Rev: set.Rev})
		t.Then = append(t.Then, Op{Key: copysetKey(id), Value: encode(w, half)}, Op{Key: copysetKey(set.ID), Value: encode(w, rest)})
		t.Read = []string{copysetKey(set.ID)}
		if listed {
			t.Then = append(t.Then, Op{Key: index.Key, Delete: true})
		}
		res, err := c.applyToState(ctx, w, t)
		if err == errRaced && res.Got[0].Mod != set.Rev {
			return atoll.ErrConflict
		}
		rest.Rev, half.Rev = res.Rev, res.Rev
		return err
	})
	return rest, half, err
}

// nextCopyset returns an unused id, and the start of a transaction that takes it.
func (c *CopysetRecords) nextCopyset(ctx context.Context, w string) (atoll.CopysetID, Txn, error) {
	var last atoll.CopysetID
	rev, err := c.readOptional(ctx, keyLastSet, &last)
	if err != nil {
		return 0, Txn{}, err
	}
	return last + 1, Txn{
		If:   []Cmp{{Key: keyLastSet, Rev: rev}},
		Then: []Op{{Key: keyLastSet, Value: encode(w, last+1)}},
	}, nil
}
