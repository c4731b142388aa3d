package db

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// StreamID is the id of an entry of a stream: a time in ms, and a number among those of
// the same time.
type StreamID struct{ Ms, Seq uint64 }

// MaxStreamID returns the highest id that there can be.
func MaxStreamID() StreamID { return StreamID{math.MaxUint64, math.MaxUint64} }

// Compare returns -1, 0 or 1 as i is before, at or after j.
func (i StreamID) Compare(j StreamID) int {
	return cmp.Or(cmp.Compare(i.Ms, j.Ms), cmp.Compare(i.Seq, j.Seq))
}

// Next returns the id after i, of which there must be one.
func (i StreamID) Next() StreamID {
	if i.Seq++; i.Seq == 0 {
		i.Ms++
	}
	return i
}

// Prev returns the id before i, of which there must be one.
func (i StreamID) Prev() StreamID {
	if i.Seq == 0 {
		i.Ms--
	}
	i.Seq--
	return i
}

func (i StreamID) append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, i.Ms), i.Seq)
}

func streamID(b []byte) StreamID {
	return StreamID{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

// StreamState is what a stream knows beside its entries.
type StreamState struct {
	Last   StreamID // the highest id that was ever given out
	Gone   StreamID // the highest one that was deleted by name
	Added  int64    // entries ever added
	groups int64
}

// groups returns how many groups there are, 0 if this is no stream.
func (r *row) groups() int64 {
	if r.stream == nil {
		return 0
	}
	return r.stream.groups
}

// The first byte of an element's name in a stream or a group.
const (
	ofEntry = 0 // and an id: an entry, or in a group what a consumer has not acknowledged
	ofGroup = 1 // and a name: a group, or in a group a consumer
)

// Entries is a stream during a turn. Unlike other collections it may be empty.
type Entries struct {
	tx *Tx
	r  *rec
}

// Entries returns the stream of a key. If there is none it begins one, or without
// create returns nil.
func (tx *Tx) Entries(key []byte, create bool) (*Entries, error) {
	r, err := tx.get(Stream, key)
	if err != nil || r.row.kind == None && !create {
		return nil, err
	}
	if r.row.kind == None {
		tx.begin(r, Stream)
		r.row.stream = &StreamState{}
		tx.atLeast(formatStreams)
		tx.touch(r)
	}
	r.row.whole = true
	return &Entries{tx, r}, nil
}

// Len returns how many entries there are.
func (s *Entries) Len() int64 { return s.r.row.count }

// State returns what the stream knows beside its entries.
func (s *Entries) State() StreamState { return *s.r.row.stream }

// SetState sets what State returns.
func (s *Entries) SetState(st StreamState) {
	st.groups = s.r.row.stream.groups
	*s.r.row.stream = st
	s.tx.changed(s.r, 't', "xsetid")
}

// Add adds an entry of names and values. Its id must be higher than State().Last.
func (s *Entries) Add(id StreamID, fields [][]byte) {
	w := s.r.row
	size := 0
	for _, f := range fields {
		size += len(f) + 3
	}
	val := make([]byte, 0, size)
	for _, f := range fields {
		val = append(binary.AppendUvarint(val, uint64(len(f))), f...)
	}
	s.tx.put(s.blind(id), val)
	w.count++
	w.stream.Added++
	w.stream.Last = id
	s.tx.changed(s.r, 't', "xadd")
}

// blind returns the rec of an entry that will be written whatever it was.
func (s *Entries) blind(id StreamID) *rec {
	r := s.tx.blind(s.key(id))
	r.walked = true
	return r
}

func (s *Entries) key(id StreamID) []byte {
	s.tx.key = id.append(append(collection(s.tx.key[:0], prefixElement, s.r.row.id), ofEntry))
	return s.tx.key
}

// fieldsOf returns the names and values of an entry, which lie in val.
func (tx *Tx) fieldsOf(val []byte) (fields [][]byte) {
	for len(val) > 0 {
		n, m := binary.Uvarint(val)
		if m <= 0 || n > uint64(len(val)-m) {
			tx.db.fail(fmt.Errorf("entry of a stream: %w", atoll.ErrCorrupt))
			return nil
		}
		fields = append(fields, val[m:m+int(n):m+int(n)])
		val = val[m+int(n):]
	}
	return fields
}

// Get returns the names and values of an entry, nil if there is none.
func (s *Entries) Get(id StreamID) [][]byte { return s.tx.fieldsOf(bytes.Clone(s.tx.peek(s.key(id)))) }

// Each calls fn for the entries from one id to another, both included, or backwards,
// until it returns false. fn must not change anything, nor keep the fields.
func (s *Entries) Each(from, to StreamID, back bool, fn func(id StreamID, fields [][]byte) bool) {
	s.tx.eachID(s.r.row.id, from, to, back, func(id StreamID, val []byte) bool { return fn(id, s.tx.fieldsOf(val)) })
}

// eachID walks over what a stream or a group has under ids.
func (tx *Tx) eachID(in uint64, from, to StreamID, back bool, fn func(id StreamID, val []byte) bool) {
	if from.Compare(to) > 0 {
		return
	}
	it := tx.walkNames(append(collection(nil, prefixElement, in), ofEntry), Bound{Name: from.append(nil)}, Bound{Name: to.append(nil)}, back)
	defer it.close()
	for it.next() {
		if !fn(streamID(it.key[10:]), it.val) {
			return
		}
	}
}

// First returns the lowest id of an entry; zero if there is none.
func (s *Entries) First() (first StreamID) {
	if s.Len() > 0 {
		s.tx.eachID(s.r.row.id, StreamID{}, MaxStreamID(), false, func(id StreamID, _ []byte) bool { first = id; return false })
	}
	return first
}

// Del removes an entry and reports whether there was one.
func (s *Entries) Del(id StreamID) bool {
	e := s.tx.load(s.key(id))
	if e.val == nil {
		return false
	}
	w := s.r.row
	s.tx.del(e)
	w.count--
	if id.Compare(w.stream.Gone) > 0 {
		w.stream.Gone = id
	}
	s.tx.changed(s.r, 't', "xdel")
	return true
}

// Trim says which of the oldest entries go.
type Trim struct {
	Keep  int64    // all but so many; -1 for those before Min
	Min   StreamID // the lowest id that stays
	Node  int64    // only whole runs of so many, as they were added; 0 for exactly as many as asked
	Limit int64    // not more than this; 0 for no limit
}

// Trim removes the oldest entries and returns how many.
func (s *Entries) Trim(t Trim) int64 {
	w := s.r.row
	n := w.count - t.Keep
	if t.Keep < 0 {
		n = 0
		if t.Node == 0 || t.Limit == 0 {
			prefix := s.prefix()
			n = s.tx.countRange(prefix, prefix, t.Min.append(s.prefix()), w.count)
		} else if t.Min != (StreamID{}) {
			s.tx.eachID(w.id, StreamID{}, t.Min.Prev(), false, func(StreamID, []byte) bool { n++; return n != t.Limit })
		}
	}
	if t.Node > 0 {
		first := max(w.stream.Added-w.count, 0) % t.Node // where in its run the first one is
		if t.Limit > 0 && n > t.Limit {
			n = t.Limit
		}
		if n < w.count {
			n -= (first + n) % t.Node
		}
	}
	if n <= 0 {
		return 0
	}
	if n > s.tx.db.pointDeletes {
		s.tx.deleteRange(s.First().append(s.prefix()), s.tx.keyAt(s.prefix(), n, w.count), n)
	} else {
		gone := make([]StreamID, 0, n)
		s.tx.eachID(w.id, StreamID{}, MaxStreamID(), false, func(id StreamID, _ []byte) bool {
			gone = append(gone, id)
			return int64(len(gone)) < n
		})
		for _, id := range gone {
			s.tx.del(s.blind(id))
		}
	}
	w.count -= n
	s.tx.changed(s.r, 't', "xtrim")
	return n
}

// prefix returns the beginning of the entries' storage keys, in new memory.
func (s *Entries) prefix() []byte { return append(collection(nil, prefixElement, s.r.row.id), ofEntry) }
