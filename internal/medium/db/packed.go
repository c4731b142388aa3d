package db

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A small hash or set has its elements in its row: it is read with one lookup, written as one
// record, and leaves nothing to the sweeper. It gets a record for each element, under the same id
// and permanently, when it outgrows these limits or one of its fields is to expire.
const (
	maxPackedElements = 64
	maxPackedBytes    = 1024 // The limit is low because changing one element rewrites them all.
)

// packed holds the elements of a row in the order of their names (format.go). It is never changed in place,
// and nil in a row whose elements have records.
type packed []byte

// cutCounted splits a length-prefixed string off p. It returns nil if p is truncated.
func cutCounted(p []byte) (first, rest []byte) {
	n, m := binary.Uvarint(p)
	if m <= 0 || n > uint64(len(p)-m) {
		return nil, nil
	}
	end := m + int(n)
	return p[m:end:end], p[end:]
}

// cut splits off the first element. Its value is nil if it is damaged.
func (p packed) cut() (name, val []byte, rest packed) {
	name, rest = cutCounted(p)
	val, rest = cutCounted(rest)
	return name, val, rest
}

// add appends an element.
func (p packed) add(name, val []byte) packed {
	p = append(binary.AppendUvarint(p, uint64(len(name))), name...)
	return append(binary.AppendUvarint(p, uint64(len(val))), val...)
}

// packedSize returns how many bytes add appends at most, for an element that is within the limits.
func packedSize(name, val []byte) int { return len(name) + len(val) + 4 }

// find returns an element's value, nil if there is none, and the bytes where it is or would be.
func (p packed) find(name []byte) (val []byte, from, to int) {
	for rest := p; len(rest) > 0; from = to {
		var have []byte
		have, val, rest = rest.cut()
		to = len(p) - len(rest)
		if c := bytes.Compare(have, name); c == 0 {
			return val, from, to
		} else if c > 0 {
			break
		}
	}
	return nil, from, from
}

// check returns an error unless p holds exactly count whole elements in order.
func (p packed) check(count int64) error {
	var last []byte
	for n := count; n > 0; n-- {
		name, val, rest := p.cut()
		if val == nil || n < count && bytes.Compare(last, name) >= 0 {
			return fmt.Errorf("packed element %d of %d: %w", count-n, count, atoll.ErrCorrupt)
		}
		last, p = name, rest
	}
	if len(p) > 0 {
		return fmt.Errorf("%d bytes behind %d packed elements: %w", len(p), count, atoll.ErrCorrupt)
	}
	return nil
}

// between returns the elements from one bound to the other.
func (p packed) between(low, high Bound) packed {
	if high.Name != nil {
		_, from, to := p.find(high.Name)
		p = p[:to]
		if high.Open {
			p = p[:from]
		}
	}
	if low.Name != nil {
		_, from, to := p.find(low.Name)
		if low.Open {
			from = to
		}
		p = p[from:]
	}
	return p
}

// packs reports whether a new collection of a kind begins packed.
func (db *DB) packs(kind Kind) bool { return (kind == Hash || kind == Set) && !db.noPacking }

// packedElement returns an element's value, nil if there is none.
func (tx *Tx) packedElement(w *row, name []byte) []byte {
	tx.usePacked(w, name, false)
	val, _, _ := w.packed.find(name)
	return val
}

// usePacked tracks access to a packed element for transactions. Other elements are tracked by their recs.
func (tx *Tx) usePacked(w *row, name []byte, changed bool) {
	if tx.txn == nil && (!changed || len(tx.db.txns) == 0) {
		return
	}
	key := string(append(collection(tx.key[:0], prefixElement, w.id), name...))
	if tx.txn == nil {
		tx.db.noteChange(key, tx.seq())
	} else if !tx.txn.packed[key] {
		tx.txn.packed[key] = true
		tx.size += len(key) + changeCost
	}
}

// putElement stores an element of a hash or set, whose value is kept, and reports whether it is
// new. The caller marks the row as changed.
func (tx *Tx) putElement(w *row, name, val []byte) (fresh bool) {
	if p := w.packed; p != nil {
		old, from, to := p.find(name)
		size := len(p) - (to - from) + packedSize(name, val)
		fresh = old == nil
		if size <= maxPackedBytes && (!fresh || w.count < maxPackedElements) {
			tx.atLeast(formatPacked)
			tx.usePacked(w, name, true)
			w.packed = append(append(make(packed, 0, size), p[:from]...).add(name, val), p[to:]...)
			tx.size += max(len(w.packed)-len(p), 0)
		} else {
			tx.unpack(w)
		}
	}
	if w.packed == nil {
		e := tx.element(w, name)
		fresh = e.val == nil
		tx.put(e, val)
	}
	if fresh {
		w.count++
	}
	return fresh
}

// removeElement removes an element of a hash or set that is there. The caller marks the row as changed.
func (tx *Tx) removeElement(w *row, name []byte) {
	w.count--
	p := w.packed
	if p == nil {
		tx.del(tx.element(w, name))
		return
	}
	tx.usePacked(w, name, true)
	_, from, to := p.find(name)
	w.packed = append(append(make(packed, 0, len(p)-(to-from)), p[:from]...), p[to:]...)
}

// unpack gives the elements of a row records of their own, which transactions do not see as a change. The
// caller marks the row as changed.
func (tx *Tx) unpack(w *row) {
	for rest := w.packed; len(rest) > 0; {
		var name, val []byte
		name, val, rest = rest.cut()
		tx.key = append(collection(tx.key[:0], prefixElement, w.id), name...)
		r := tx.blind(tx.key)
		r.val, r.unpacked = val, true
		tx.admitted += int64(len(r.key) + len(val))
		tx.markDirty(r)
	}
	w.packed = nil
}
