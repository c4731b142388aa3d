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
		if !tx.wrote && tx.txn == nil {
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
	from, to := tx.gaps.narrow(lo, hi)
	p, err := tx.base.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		tx.db.fail(fmt.Errorf("walk: %w", err))
		return it
	}
	it.p = p
	if back {
		it.on = p.Last()
	} else {
		it.on = p.First()
	}
	tx.gaps.note(p, lo, hi, back)
	return it
}

// pairs returns what has changed in [lo, hi) and is not in the index.
func (tx *Tx) pairs(lo, hi []byte, back bool) []pair {
	all := tx.inOrder()
	at := func(key []byte) int {
		return sort.Search(len(all), func(i int) bool { return all[i].key >= string(key) })
	}
	all = all[at(lo):at(hi)]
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
	byKey := func(a, b *rec) int { return strings.Compare(a.key, b.key) }
	more := slices.Clone(tx.dirty[len(tx.order):])
	if len(more) == 0 {
		return tx.order
	}
	slices.SortFunc(more, byKey)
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
	for {
		if it.used {
			it.used = false
			if it.back {
				it.on = it.p.Prev()
			} else {
				it.on = it.p.Next()
			}
		}
		if len(it.over) == 0 {
			if !it.on {
				return false
			}
			it.used, it.key, it.val = true, it.p.Key(), it.p.Value()
			return true
		}
		c := -1
		if it.on {
			c = strings.Compare(it.over[0].key, string(it.p.Key()))
			if it.back {
				c = -c
			}
		}
		if c > 0 {
			it.used, it.key, it.val = true, it.p.Key(), it.p.Value()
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
	if it.p == nil {
		return
	}
	if err := it.p.Close(); err != nil {
		it.tx.db.fail(fmt.Errorf("walk: %w", err))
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
	return tx.walkNames(collection(nil, prefixElement, w.id), from, to, back)
}

// walkNames walks over keys with a prefix. The range goes from the lower bound to
// the upper one in either direction.
func (tx *Tx) walkNames(prefix []byte, low, high Bound, back bool) *iter {
	lo, hi := prefix, after(prefix)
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
	return tx.walk(lo, hi, back)
}
