package db

import (
	"bytes"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// iter walks over the records of a range of storage keys: those of the index, and
// what of the present unit or transaction is not in it yet.
type iter struct {
	tx   *Tx
	p    *pebble.Iterator
	over []pair // in the direction of the walk
	back bool
	used bool // p is at a record that was given out
	on   bool // p is at a record
	key  []byte
	val  []byte

	ahead  walkAhead
	direct bool // The caller moves p itself, so nothing may be read ahead.

	batches uint64 // of tx, when p was opened
	id      uint64 // of the collection, if it walks over one
}

// pair is a changed record; val is nil if it is removed.
type pair struct {
	key string
	val []byte
}

// walk begins a walk over [lo, hi), backwards if back is set. The caller closes it,
// and changes nothing before that.
func (tx *Tx) walk(lo, hi []byte, back bool) *iter {
	it := &iter{tx: tx, back: back}
	if len(tx.dirty) > 0 {
		if !tx.wrote && tx.txn == nil && !(tx.impatient && tx.applyMayWait()) {
			tx.apply(false) // only whole units
		} else {
			it.over = tx.pairs(lo, hi, back)
		}
	}
	if tx.db.failure.Load() != nil {
		return it // the index may be closed
	}
	if tx.hidden(lo) {
		return it
	}
	tx.Step(fetchSteps)
	from, to := tx.gaps.narrow(lo, hi)
	p, err := tx.newIter(from, to)
	if err != nil {
		tx.readFailed(fmt.Errorf("walk: %w", err))
		return it
	}
	it.p, it.batches, it.id = p, tx.batches, collectionOf(lo)
	if back {
		it.on = p.Last()
	} else {
		it.on = p.First()
	}
	tx.gaps.note(p, lo, hi, back)
	it.skipRemoved()
	return it
}

// newIter returns an iterator over [lo, hi). That of the last walk saves half of a short one's time.
func (tx *Tx) newIter(lo, hi []byte) (*pebble.Iterator, error) {
	p := tx.idle
	if p == nil {
		return tx.base.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	}
	tx.idle = nil
	p.SetBounds(lo, hi)
	p.ResetStats()
	return p, nil
}

// closeIdle is called before the index changes, and when the turn ends.
func (tx *Tx) closeIdle() {
	tx.batches++
	if p := tx.idle; p != nil {
		tx.idle = nil
		tx.closeIter(p)
	}
}

func (tx *Tx) closeIter(p *pebble.Iterator) {
	if err := p.Close(); err != nil {
		tx.readFailed(fmt.Errorf("walk: %w", err))
	}
}

func byKey(a, b *rec) int { return strings.Compare(a.key, b.key) }

// dirtyIn returns the changed records in [lo, hi) by key.
func (tx *Tx) dirtyIn(lo, hi []byte) (found []*rec) {
	if len(tx.dirty) > 2*maxUndoRecords {
		all := tx.inOrder()
		at := func(key []byte) int {
			return sort.Search(len(all), func(i int) bool { return all[i].key >= string(key) })
		}
		return all[at(lo):at(hi)]
	}
	for _, r := range tx.dirty {
		if r.key >= string(lo) && r.key < string(hi) {
			found = append(found, r)
		}
	}
	slices.SortFunc(found, byKey)
	return found
}

// pairs returns what has changed in [lo, hi) and is not in the index.
func (tx *Tx) pairs(lo, hi []byte, back bool) []pair {
	all := tx.dirtyIn(lo, hi)
	tx.work += int64(len(all))
	list := make([]pair, 0, len(all))
	for _, r := range all {
		p := pair{key: r.key, val: r.val}
		if r.row != nil && r.row.kind != None {
			p.val = r.row.append(nil)
		}
		list = append(list, p)
	}
	if back {
		slices.Reverse(list)
	}
	return list
}

// inOrder returns the changed records by key. It keeps them, and only sorts what
// was added since.
func (tx *Tx) inOrder() []*rec {
	more := slices.Clone(tx.dirty[len(tx.order):])
	if len(more) == 0 {
		return tx.order
	}
	tx.Compute(len(more), func() { slices.SortFunc(more, byKey) })
	merged := make([]*rec, 0, len(tx.dirty))
	for _, r := range tx.order {
		for len(more) > 0 && more[0].key < r.key {
			merged, more = append(merged, more[0]), more[1:]
		}
		merged = append(merged, r)
	}
	tx.order = append(merged, more...)
	return tx.order
}

// next goes to the next record and reports whether there is one. Its key and val
// are valid until the next call.
func (it *iter) next() bool {
	it.tx.Step(1 + (len(it.key)+len(it.val))/StepBytes)
	for {
		if it.used {
			it.used = false
			it.advance()
		}
		key, val, ok := it.stored()
		c := 1
		switch {
		case len(it.over) == 0 && !ok:
			return false
		case len(it.over) == 0:
		case !ok:
			c = -1
		case it.back:
			c = strings.Compare(string(key), it.over[0].key)
		default:
			c = strings.Compare(it.over[0].key, string(key))
		}
		if c > 0 {
			it.used, it.key, it.val = true, key, val
			return true
		}
		it.used = c == 0 // the changed record stands for that of the index
		o := it.over[0]
		it.over = it.over[1:]
		if o.val != nil {
			it.key, it.val = []byte(o.key), o.val
			return true
		}
	}
}

func (it *iter) close() {
	p, tx := it.p, it.tx
	if p == nil {
		return
	}
	steps := stepsOf(p)
	if tx.work += int64(steps); steps > minGapSteps {
		tx.wear.add(it.id, wastedSteps(p, steps))
	}
	switch it.p = nil; {
	case tx == &tx.db.tx && tx.idle == nil && it.batches == tx.batches && p.Error() == nil:
		tx.idle = p
	default:
		tx.closeIter(p)
	}
}

// Bound is an end of a range of names: of fields, members or keys. The zero Bound
// is the end of everything.
type Bound struct {
	Name []byte
	Open bool // the name itself is not in the range
}

// elements walks over the elements of a collection from one bound to the other.
func (tx *Tx) elements(w *row, from, to Bound, back bool) *iter {
	w.whole = true
	prefix := collection(nil, prefixElement, w.id)
	if w.packed == nil {
		return tx.walkNames(prefix, from, to, back)
	}
	it := &iter{tx: tx, back: back}
	for rest := w.packed.between(from, to); len(rest) > 0; {
		var name, val []byte
		name, val, rest = rest.cut()
		it.over = append(it.over, pair{string(prefix) + string(name), val})
	}
	if back {
		slices.Reverse(it.over)
	}
	return it
}

// walkNames walks over keys with a prefix. The range goes from the lower bound to
// the upper one in either direction.
func (tx *Tx) walkNames(prefix []byte, low, high Bound, back bool) *iter {
	lo, hi := nameRange(prefix, low, high)
	return tx.walk(lo, hi, back)
}

// nameRange returns the storage keys [lo, hi) of the names between two bounds.
func nameRange(prefix []byte, low, high Bound) (lo, hi []byte) {
	lo, hi = prefix, after(prefix)
	if low.Name != nil {
		lo = append(bytes.Clone(prefix), low.Name...)
		if low.Open {
			lo = append(lo, 0)
		}
	}
	if high.Name != nil {
		hi = append(bytes.Clone(prefix), high.Name...)
		if !high.Open {
			hi = append(hi, 0)
		}
	}
	if bytes.Compare(lo, hi) > 0 {
		lo = hi
	}
	return lo, hi
}
