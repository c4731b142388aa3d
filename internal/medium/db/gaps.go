package db

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// Queues delete at one end of a collection and then look at that end again. Pebble keeps a tombstone for each
// deleted record until it compacts them, and each walk would step over all of them. So a walk that has done
// so records the gap, and later walks skip it.

// gap is a range [from, to) of storage keys in which the index has no record. Changes that are not
// applied yet do not count, so taking them back needs no care.
type gap struct {
	from, to []byte
	worth    int // worth counts its tombstones, less those of the gaps that it was preferred to.
}

// gaps holds the gaps of each group of records (groupOf): one that a walk forwards has found, and one
// that a walk backwards has.
type gaps map[string]*[2]gap

const (
	minGapSteps = 8 // A gap with fewer tombstones is not worth recording.
	maxGaps     = 1024
	maxGapKey   = 256
	maxGapWorth = 1 << 20 // The limit lets a gap go whose tombstones were compacted long ago.
)

// groupOf returns the prefix that a storage key shares with the keys that are iterated with it, or nil if
// gaps are not tracked for such keys.
func groupOf(key []byte) []byte {
	switch {
	case len(key) == 0:
	case len(key) >= collectionPrefix && (key[0] == prefixElement || key[0] == prefixScore):
		return key[:collectionPrefix]
	case key[0] == prefixRow, key[0] == prefixExpiry, key[0] == prefixGarbage, key[0] == prefixFieldsDue:
		return key[:1]
	}
	return nil
}

// touches reports whether a key is in the gap or at its end.
func (g gap) touches(key []byte) bool {
	return g.from != nil && bytes.Compare(g.from, key) <= 0 && bytes.Compare(key, g.to) <= 0
}

// narrow returns [lo, hi) without the gaps at its ends.
func (all gaps) narrow(lo, hi []byte) (_, _ []byte) {
	if two := all[string(groupOf(lo))]; two != nil {
		for _, g := range two {
			if g.touches(lo) {
				lo = g.to
			}
			if g.touches(hi) {
				hi = g.from
			}
		}
	}
	if bytes.Compare(lo, hi) > 0 {
		lo = hi
	}
	return lo, hi
}

// note records the gap that an iterator skipped to reach the first record of [lo, hi), or the last if back is
// set.
func (all gaps) note(p *pebble.Iterator, lo, hi []byte, back bool) {
	group := groupOf(lo)
	if all == nil || group == nil {
		return
	}
	steps := stepsOf(p)
	if steps < minGapSteps || p.Error() != nil {
		return
	}
	if p.Valid() && back {
		lo = append(bytes.Clone(p.Key()), 0)
	} else if p.Valid() {
		hi = p.Key()
	}
	if max(len(lo), len(hi)) > maxGapKey || bytes.Compare(hi, after(group)) > 0 {
		return
	}
	two := all[string(group)]
	if two == nil {
		if len(all) == maxGaps {
			clear(all)
		}
		two = new([2]gap)
		all[string(group)] = two
	}
	side := 0
	if back {
		side = 1
	}
	two[side].offer(lo, hi, steps)
}

// offer extends the gap by another that touches it. Otherwise it keeps the one that saves more, so that a read in
// the middle of a queue does not displace the gap at its end.
func (g *gap) offer(from, to []byte, steps int) {
	switch {
	case g.touches(from) || g.touches(to):
		if bytes.Compare(from, g.from) < 0 {
			g.from = bytes.Clone(from)
		}
		if bytes.Compare(to, g.to) > 0 {
			g.to = bytes.Clone(to)
		}
		g.worth = min(g.worth+steps, maxGapWorth)
	case steps < g.worth:
		g.worth -= steps
	default:
		*g = gap{bytes.Clone(from), bytes.Clone(to), min(steps, maxGapWorth)}
	}
}

// forget drops the gaps of a collection.
func (all gaps) forget(id uint64) {
	var group [collectionPrefix]byte
	delete(all, string(collection(group[:0], prefixElement, id)))
	delete(all, string(collection(group[:0], prefixScore, id)))
}

// fill shrinks the gaps that a batch puts records into. Each keeps the end where its walks begin.
func (all gaps) fill(b *pebble.Batch) {
	for r := b.Reader(); len(all) > 0; {
		kind, key, _, ok, _ := r.Next() // A batch that was just built cannot be damaged.
		if !ok {
			return
		}
		if kind != pebble.InternalKeyKindSet {
			continue
		}
		two := all[string(groupOf(key))]
		if two == nil {
			continue
		}
		for side := range two {
			switch g := &two[side]; {
			case !g.touches(key) || bytes.Equal(key, g.to):
			case len(key) >= maxGapKey:
				*g = gap{}
			case side == 0:
				g.to = bytes.Clone(key)
			default:
				g.from = append(bytes.Clone(key), 0)
			}
		}
	}
}
