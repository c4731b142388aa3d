package db

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// A long string lies in pieces, as a list in its elements: a part of it is read or changed at
// the cost of that part, and its expiry or name at no more than that of any key. Pieces that
// were never written are zeros, and so is what is missing at the end of one.

const (
	// longString is above how many bytes a string is long.
	longString = 64 << 10
	pieceBytes = 16 << 10
	// fewPieces is up to how many pieces are looked up one by one.
	fewPieces = 4
)

// long reports whether the row is that of a long string.
func (w *row) long() bool { return w.kind == String && w.id != 0 }

// length returns the bytes of a string.
func (w *row) length() int64 {
	if w.long() {
		return w.count
	}
	return int64(len(w.val.Text()))
}

// pieces returns how many pieces so many bytes are.
func pieces(bytes int64) int64 { return (bytes + pieceBytes - 1) / pieceBytes }

// pieceAt returns at which byte the piece under a storage key begins.
func pieceAt(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[9:])^1<<63) * pieceBytes }

// Strlen returns how many bytes the text of a string has; 0 if there is none.
func (tx *Tx) Strlen(key []byte) (int64, error) {
	r, err := tx.get(String, key)
	return r.row.length(), err
}

// Part returns what the text of a string has of the bytes [from, to); from is not negative. A key
// that is no string has none.
func (tx *Tx) Part(key []byte, from, to int64) []byte {
	w := tx.find(tx.space(String), key).row
	if to = min(to, w.length()); from >= to {
		return []byte{}
	}
	if !w.long() {
		return w.val.Text()[from:to:to]
	}
	p := make([]byte, to-from)
	tx.readPieces(w, p, from)
	return p
}

// Patch writes p into the text of a string from byte at on, with zeros before it if that is behind
// the end, and returns the new length. A missing one begins, and one that was neither bytes nor text
// is bytes then. The event is what the feeds are told.
func (tx *Tx) Patch(key []byte, at int64, p []byte, event string) (int64, error) {
	r, err := tx.get(String, key)
	if err != nil {
		return 0, err
	}
	tx.begin(r, String)
	w := r.row
	if w.val == nil || w.val.Tag() > Text {
		w.val = Raw(w.val.Text())
	}
	size := max(w.length(), at+int64(len(p)))
	if !w.long() && size > longString {
		tx.cutUp(r)
	}
	switch {
	case w.long():
		tx.writePieces(w, p, at)
		w.count = size
	case at == w.length(): // what others hold of the old value ends where it ended
		w.val = append(w.val, p...)
	default:
		v := make(Value, 1+size)
		copy(v, w.val)
		copy(v[1+at:], p)
		w.val = v
	}
	tx.size += len(w.val)
	tx.changed(r, '$', event)
	return size, nil
}

// value returns the whole value of a row that is a string, or none.
func (tx *Tx) value(w *row) Value {
	if !w.long() {
		return w.val
	}
	v := make(Value, 1+w.count)
	v[0] = w.val[0]
	tx.readPieces(w, v[1:], 0)
	return v
}

// setValue gives a string another value, which is kept.
func (tx *Tx) setValue(r *rec, v Value) {
	w := r.row
	tx.dropPieces(w)
	w.val = slices.Clip(v) // Patch must not append to memory that others have
	if w.length() > longString {
		tx.cutUp(r)
	}
	tx.size += len(w.val)
}

// cutUp makes a string a long one.
func (tx *Tx) cutUp(r *rec) {
	tx.atLeast(formatLong)
	w, text := r.row, r.row.val.Text()
	w.id, w.count, w.val = tx.newID(r), int64(len(text)), Value{w.val[0]}
	tx.exemptString(w.count)
	for i := range pieces(w.count) {
		tx.put(tx.blindAt(w, i), text[i*pieceBytes:min((i+1)*pieceBytes, w.count)])
	}
}

// dropPieces leaves the pieces of a long string to the sweeper.
func (tx *Tx) dropPieces(w *row) {
	if w.long() {
		tx.litter(w.id, String, pieces(w.count))
		w.id, w.count = 0, 0
	}
}

// readPieces fills p, which is zeros, from a byte of a long string on.
func (tx *Tx) readPieces(w *row, p []byte, from int64) {
	take := func(at int64, piece []byte) {
		if skip := max(from-at, 0); skip < int64(len(piece)) {
			copy(p[at+skip-from:], piece[skip:])
		}
	}
	first, end := from/pieceBytes, pieces(from+int64(len(p)))
	if end-first <= fewPieces {
		for i := first; i < end; i++ {
			take(i*pieceBytes, tx.peek(tx.placeKey(w, i)))
		}
		return
	}
	it := tx.walk(tx.placeKey(w, first), tx.placeKey(w, end), false)
	defer it.close()
	for it.next() {
		take(pieceAt(it.key), it.val)
	}
}

// writePieces puts a copy of p at a byte of a long string.
func (tx *Tx) writePieces(w *row, p []byte, at int64) {
	tx.exemptString(int64(len(p)))
	for len(p) > 0 {
		i, skip := at/pieceBytes, int(at%pieceBytes)
		n := min(len(p), pieceBytes-skip)
		if n == pieceBytes {
			tx.put(tx.blindAt(w, i), bytes.Clone(p[:n]))
		} else {
			r := tx.at(w, i)
			piece := make([]byte, max(len(r.val), skip+n))
			copy(piece, r.val)
			copy(piece[skip:], p[:n])
			tx.put(r, piece)
		}
		p, at = p[n:], at+int64(n)
	}
}
