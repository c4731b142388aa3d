package db

import (
	"bytes"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
)

// Queues delete at one end of a collection and then look at that end again. Pebble keeps a tombstone for each
// deleted record until it compacts them, and each walk would step over all of them. So a walk that has done
// so records the gap, and later walks skip it. A record that is put into a gap splits it until it is deleted again, as
// the urgent jobs of a priority queue do.

// gap is a range [from, to) of storage keys in which the index has no record. Changes that are not
// applied yet do not count, so taking them back needs no care.
type gap struct{ from, to []byte }

// gaps holds the gaps of each group of records (groupOf), in order. No two of them touch.
type gaps struct {
	of    map[string][]gap // It is nil but in turns of the database itself.
	count int
}

const (
	minGapSteps  = 8 // A gap with fewer tombstones is not worth recording.
	minRowSteps  = 3 // The same holds between two rows, of which a walk passes many.
	maxGaps      = 4096
	maxGroupGaps = 64
	maxRowGaps   = 2048 // Rows cannot move to a new id (wear.go), so all gaps between a few of them are kept.
	maxGapKey    = 256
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

// touching returns the gaps list[i:j] that overlap [from, to) or are adjacent to it.
func touching(list []gap, from, to []byte) (i, j int) {
	i = sort.Search(len(list), func(i int) bool { return bytes.Compare(list[i].to, from) >= 0 })
	j = i
	for j < len(list) && bytes.Compare(list[j].from, to) <= 0 {
		j++
	}
	return i, j
}

// narrow returns [lo, hi) without the gaps at its ends.
func (all *gaps) narrow(lo, hi []byte) (_, _ []byte) {
	list := all.of[string(groupOf(lo))]
	if i, j := touching(list, lo, lo); i < j {
		lo = list[i].to
	}
	if i, j := touching(list, hi, hi); i < j {
		hi = list[i].from
	}
	if bytes.Compare(lo, hi) > 0 {
		lo = hi
	}
	return lo, hi
}

// note records the gap that an iterator skipped to reach the first record of [lo, hi), or the last if back is
// set.
func (all *gaps) note(p *pebble.Iterator, lo, hi []byte, back bool) {
	group := groupOf(lo)
	if all.of == nil || group == nil || stepsOf(p) < minGapSteps || p.Error() != nil {
		return
	}
	if p.Valid() && back {
		lo = successor(p.Key())
	} else if p.Valid() {
		hi = p.Key()
	}
	if max(len(lo), len(hi)) <= maxGapKey && bytes.Compare(hi, after(group)) <= 0 {
		all.add(group, gap{bytes.Clone(lo), bytes.Clone(hi)})
	}
}

// skippingGaps returns a function like next, which also records and skips the gaps between the rows of a forward walk up
// to hi. The row after a gap comes from the record cache if it can, since a seek visits every level of the index.
func (it *iter) skippingGaps(hi []byte) (next func() bool) {
	tx := it.tx
	if it.back || tx.gaps.of == nil {
		return it.next
	}
	it.direct = true
	var from []byte
	behind := false // The index's iterator is not at the last row.
	return func() bool {
		if !it.used {
			return it.next()
		}
		from = append(append(from[:0], it.key...), 0)
		to, current := from, it.batches == tx.batches
		list := tx.gaps.of[string(from[:1])]
		if i, j := touching(list, from, from); i < j && current {
			to = list[i].to
		}
		if behind = behind || !bytes.Equal(to, from); behind {
			tx.work++
		}
		if behind && current && len(it.over) == 0 && bytes.Compare(to, hi) < 0 {
			if val, _ := tx.shelf.get(to); val != nil {
				it.key, it.val = bytes.Clone(to), val
				return true
			}
		}
		steps := stepsOf(it.p)
		if behind {
			it.on = it.p.SeekGE(to)
		} else {
			it.on = it.p.Next()
		}
		if it.used, behind = false, false; current && stepsOf(it.p)-steps >= minRowSteps {
			tx.gaps.note(it.p, from, hi, false)
		}
		return it.next()
	}
}

// successor returns the first key after another, in new memory.
func successor(key []byte) []byte { return append(slices.Clip(key), 0) }

// add records a gap, and merges it with those that it touches.
func (all *gaps) add(group []byte, g gap) {
	list := all.of[string(group)]
	i, j := touching(list, g.from, g.to)
	if i < j && bytes.Compare(list[i].from, g.from) < 0 {
		g.from = list[i].from
	}
	if i < j && bytes.Compare(list[j-1].to, g.to) > 0 {
		g.to = list[j-1].to
	}
	all.replace(group, i, j, g)
}

// replace puts gaps in the place of a group's gaps from i to j. Of too many, those at the ends stay, where most walks begin.
func (all *gaps) replace(group []byte, i, j int, with ...gap) {
	old := all.of[string(group)]
	list := slices.Replace(old, i, j, with...)
	if len(list) > maxGroupGaps && (group[0] != prefixRow || len(list) > maxRowGaps) {
		list = slices.Delete(list, maxGroupGaps/2, len(list)-maxGroupGaps/2)
	}
	if all.count += len(list) - len(old); all.count > maxGaps {
		all.clear()
	} else if len(list) == 0 {
		delete(all.of, string(group))
	} else {
		all.of[string(group)] = list
	}
}

func (all *gaps) clear() {
	clear(all.of)
	all.count = 0
}

// forget drops the gaps of a collection.
func (all *gaps) forget(id uint64) {
	var buf [collectionPrefix]byte
	for _, prefix := range []byte{prefixElement, prefixScore} {
		group := collection(buf[:0], prefix, id)
		all.count -= len(all.of[string(group)])
		delete(all.of, string(group))
	}
}

// fill splits the gaps that a batch puts records into, and joins those between which it deletes the only record.
func (all *gaps) fill(b *pebble.Batch) {
	for r := b.Reader(); len(all.of) > 0; {
		kind, key, _, ok, _ := r.Next() // A batch that was just built cannot be damaged.
		if !ok {
			return
		}
		group := groupOf(key)
		list := all.of[string(group)]
		i, j := touching(list, key, key)
		switch {
		case i == j || kind == pebble.InternalKeyKindRangeDelete:
		case bytes.Equal(key, list[i].to):
			if kind != pebble.InternalKeyKindSet && j < len(list) && bytes.Equal(list[j].from, successor(key)) {
				all.replace(group, i, j+1, gap{list[i].from, list[j].to})
			}
		case kind != pebble.InternalKeyKindSet:
		case len(key) >= maxGapKey:
			all.replace(group, i, j)
		default:
			next := successor(key)
			all.replace(group, i, j, gap{list[i].from, next[:len(key)]}, gap{next, list[i].to})
		}
	}
}
