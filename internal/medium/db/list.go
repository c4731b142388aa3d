package db

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// Places of a list's elements are consecutive, so both ends and every index are
// one look-up away; inserting or removing in the middle moves the shorter side.

// Push adds values, which the database keeps, one after the other at the left or
// right end, and returns the new length.
func (tx *Tx) Push(key []byte, left bool, values ...Value) (int64, error) {
	r, err := tx.get(List, key)
	if err != nil || len(values) == 0 {
		return r.row.count, err
	}
	tx.begin(r, List)
	w := r.row
	event := "rpush"
	if left {
		event = "lpush"
	}
	for _, v := range values {
		place := w.head + w.count
		if left {
			w.head--
			place = w.head
		}
		w.count++
		tx.put(tx.blindAt(w, place), v)
	}
	tx.changed(r, 'l', event)
	return w.count, nil
}

// Pop removes the element at an end and returns it; nil if there is none.
func (tx *Tx) Pop(key []byte, left bool) (Value, error) {
	r, err := tx.get(List, key)
	if err != nil || r.row.kind == None {
		return nil, err
	}
	w := r.row
	place, event := w.head+w.count-1, "rpop"
	if left {
		place, event = w.head, "lpop"
		w.head++
	}
	e := tx.at(w, place)
	v := Value(e.val)
	tx.del(e)
	w.count--
	tx.changed(r, 'l', event)
	return v, nil
}

// PopMany removes n elements at an end of a list that has so many, and calls fn for each. fn must not change anything.
func (tx *Tx) PopMany(key []byte, left bool, n int64, fn func(Value)) {
	if n <= tx.db.pointDeletes {
		for range n {
			v, _ := tx.Pop(key, left)
			fn(v)
		}
		return
	}
	r, _ := tx.get(List, key)
	w := r.row
	start, event := w.count-n, "rpop"
	if left {
		start, event = 0, "lpop"
	}
	tx.each(w, start, start+n-1, !left, func(_ int64, v Value) bool { fn(v); return true })
	tx.delPlaces(w, w.head+start, w.head+start+n)
	if w.count -= n; left {
		w.head += n
	}
	tx.changed(r, 'l', event)
}

// refillList gives a list count elements in bounded memory. For each old one, edit adds what takes its place.
func (tx *Tx) refillList(r *rec, count int64, event string, edit func(i int64, v Value, add func(Value))) {
	var i int64
	tx.refill(r, count, func(next *row, p pair) {
		edit(i, p.val, func(v Value) { tx.put(tx.blindAt(next, next.count), v); next.count++ })
		i++
	}, allOf(prefixElement, r.row.id))
	tx.changed(r, 'l', event)
}

// Index returns an element; negative indexes count from the end. Nil if there is
// none.
func (tx *Tx) Index(key []byte, i int64) (Value, error) {
	r, err := tx.get(List, key)
	if err != nil {
		return nil, err
	}
	if i < 0 {
		i += r.row.count
	}
	if i < 0 || i >= r.row.count {
		return nil, nil
	}
	return tx.at(r.row, r.row.head+i).val, nil
}

// SetIndex replaces an element; ErrNoKey or ErrIndex if there is none.
func (tx *Tx) SetIndex(key []byte, i int64, v Value) error {
	r, err := tx.get(List, key)
	if err != nil {
		return err
	}
	if r.row.kind == None {
		return ErrNoKey
	}
	if i < 0 {
		i += r.row.count
	}
	if i < 0 || i >= r.row.count {
		return ErrIndex
	}
	tx.put(tx.at(r.row, r.row.head+i), v)
	tx.changed(r, 'l', "lset")
	return nil
}

// rangeNear is up to how many elements are looked up one by one.
const rangeNear = 16

// Range calls fn for the elements from start to stop, both included, negative ones
// counted from the end, until it returns false. fn must not change anything.
func (tx *Tx) Range(key []byte, start, stop int64, fn func(v Value) bool) error {
	r, err := tx.get(List, key)
	if err != nil {
		return err
	}
	r.row.whole = true
	start, stop = Clamp(start, stop, r.row.count)
	tx.each(r.row, start, stop, false, func(_ int64, v Value) bool { return fn(v) })
	return nil
}

// Clamp turns a range with ends counted from either side, both included, into
// indexes of a sequence of n; it is empty if start > stop.
func Clamp(start, stop, n int64) (int64, int64) {
	if start < 0 {
		start = max(start+n, 0)
	}
	if stop < 0 {
		stop += n
	}
	return start, min(stop, n-1)
}

// each calls fn for the elements at the indexes from start to stop, or backwards.
func (tx *Tx) each(w *row, start, stop int64, back bool, fn func(i int64, v Value) bool) {
	if start > stop {
		return
	}
	i, step := start, int64(1)
	if back {
		i, step = stop, -1
	}
	if stop-start < rangeNear {
		for ; i >= start && i <= stop; i += step {
			if !fn(i, tx.at(w, w.head+i).val) {
				return
			}
		}
		return
	}
	// A search mostly ends near where it begins, and the ends of a queue are in memory.
	for n := 0; n < rangeNear && tx.inMemory(w, w.head+i); n, i = n+1, i+step {
		if !fn(i, tx.at(w, w.head+i).val) {
			return
		}
	}
	if back {
		stop = i
	} else {
		start = i
	}
	it := tx.walk(tx.placeKey(w, w.head+start), tx.placeKey(w, w.head+stop+1), back)
	defer it.close()
	for ; it.next(); i += step {
		if !fn(i, append(Value(nil), it.val...)) {
			return
		}
	}
}

// inMemory reports whether a list's element is found without the index.
func (tx *Tx) inMemory(w *row, place int64) bool {
	if tx.shelf == nil {
		return false
	}
	tx.key = binary.BigEndian.AppendUint64(collection(tx.key[:0], prefixElement, w.id), uint64(place)^1<<63)
	_, known := tx.held(tx.key)
	return known
}

// Trim keeps the elements from start to stop only.
func (tx *Tx) Trim(key []byte, start, stop int64) error {
	r, err := tx.get(List, key)
	if err != nil || r.row.kind == None {
		return err
	}
	w := r.row
	start, stop = Clamp(start, stop, w.count)
	if start > stop {
		tx.event('l', "ltrim", r)
		tx.drop(r)
		tx.event('g', "del", r)
		return nil
	}
	tx.delPlaces(w, w.head, w.head+start)
	tx.delPlaces(w, w.head+stop+1, w.head+w.count)
	w.head += start
	w.count = stop - start + 1
	tx.changed(r, 'l', "ltrim")
	return nil
}

// delPlaces removes the elements at the places [from, to). Of a few it reads one in sampleEvery, whose
// size stands for the following in the estimate of garbage.
func (tx *Tx) delPlaces(w *row, from, to int64) {
	if to-from > tx.db.pointDeletes {
		tx.deleteRange(tx.placeKey(w, from), tx.placeKey(w, to), to-from)
		return
	}
	const sampleEvery = 64
	var size uint32
	for place := from; place < to; place++ {
		if (place-from)%sampleEvery == 0 && tx.txn == nil {
			size = tx.at(w, place).stored
		}
		r := tx.blindAt(w, place)
		if r.stored == 0 && !r.dirty {
			r.stored = size
		}
		tx.del(r)
	}
}

// Remove removes the first n elements equal to v, from the end if n is negative,
// all if it is 0, and returns how many there were.
func (tx *Tx) Remove(key []byte, n int64, text []byte) (int64, error) {
	at, err := tx.Position(key, text, n, 0, 0)
	if err != nil || len(at) == 0 {
		return 0, err
	}
	r, _ := tx.get(List, key)
	w := r.row
	slices.Sort(at)
	first, last := at[0], at[len(at)-1]
	// What is between the first gap and the nearer end moves up to close it.
	removed := int64(len(at))
	if tx.needsRefill(w, min(last+1, w.count-first)-removed, w.count-removed) {
		tx.refillList(r, w.count-removed, "lrem", func(i int64, v Value, add func(Value)) {
			if _, gone := slices.BinarySearch(at, i); !gone {
				add(v)
			}
		})
		return removed, nil
	}
	var kept []Value
	keep := func(i int64, v Value) bool {
		if _, gone := slices.BinarySearch(at, i); !gone {
			tx.Hold(len(v))
			kept = append(kept, v)
		}
		return true
	}
	if last < w.count-first {
		tx.each(w, 0, last, false, keep)
		tx.delPlaces(w, w.head, w.head+removed)
		w.head += removed
		for i, v := range kept {
			tx.put(tx.blindAt(w, w.head+int64(i)), v)
		}
	} else {
		tx.each(w, first, w.count-1, false, keep)
		for i, v := range kept {
			tx.put(tx.blindAt(w, w.head+first+int64(i)), v)
		}
		tx.delPlaces(w, w.head+w.count-removed, w.head+w.count)
	}
	w.count -= removed
	tx.changed(r, 'l', "lrem")
	return removed, nil
}

// Position returns the indexes of the first n elements with this text, in the
// order found: from the end if n is negative, all if it is 0. The first skip are
// left out, and at most limit elements are looked at if that is not 0.
func (tx *Tx) Position(key, text []byte, n, skip, limit int64) ([]int64, error) {
	r, err := tx.get(List, key)
	if err != nil {
		return nil, err
	}
	r.row.whole = true
	if r.row.kind == None {
		return nil, nil
	}
	back := n < 0
	n = max(n, -n)
	var at []int64
	var looked int64
	tx.each(r.row, 0, r.row.count-1, back, func(i int64, v Value) bool {
		if bytes.Equal(v.Text(), text) {
			if skip--; skip < 0 {
				if at = append(at, i); len(at)%4 == 0 { // Four indexes take about as much as an element.
					tx.Hold(0)
				}
			}
		}
		looked++
		return (n == 0 || int64(len(at)) < n) && looked != limit
	})
	return at, nil
}

// Insert puts v, which the database keeps, before or after the first element with
// the pivot's text and returns the new length, -1 if there is no such element, 0
// if there is no list.
func (tx *Tx) Insert(key []byte, before bool, pivot []byte, v Value) (int64, error) {
	r, err := tx.get(List, key)
	if err != nil || r.row.kind == None {
		return 0, err
	}
	at, _ := tx.Position(key, pivot, 1, 0, 0)
	if len(at) == 0 {
		return -1, nil
	}
	w, i := r.row, at[0] // the elements before i move left, or those from i on right
	if !before {
		i++
	}
	if tx.needsRefill(w, min(i, w.count-i), w.count) { // So the place is not at an end.
		tx.refillList(r, w.count+1, "linsert", func(j int64, old Value, add func(Value)) {
			if j == i {
				add(v)
			}
			add(old)
		})
		return w.count, nil
	}
	var moved []Value
	keep := func(_ int64, v Value) bool { tx.Hold(len(v)); moved = append(moved, v); return true }
	if i < w.count-i {
		tx.each(w, 0, i-1, false, keep)
		w.head--
		for j, m := range moved {
			tx.put(tx.blindAt(w, w.head+int64(j)), m)
		}
	} else {
		tx.each(w, i, w.count-1, false, keep)
		for j, m := range moved {
			tx.put(tx.blindAt(w, w.head+i+1+int64(j)), m)
		}
	}
	w.count++
	tx.put(tx.blindAt(w, w.head+i), v)
	tx.changed(r, 'l', "linsert")
	return w.count, nil
}
