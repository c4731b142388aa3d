package pebblefs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"math/rand/v2"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"

	"github.com/atollstore/atoll/internal/base/progress"
)

// Two states of a store have most of their tables in common, and tables never change. So a key
// can differ only if it is written or deleted somewhere else: in memory, or in a table that only
// one of them has. The number of a table does not tell it from another, as both go on counting
// after a restore or in a clone; so each has an id, drawn by chance.

// Diff calls fn with each key that begins with letter and differs between two stores of
// an Index, in order, until it returns false. A value is nil where there is none; key and values
// are valid during the call. Both stores may be written meanwhile, and must stay open.
//
// It reads what was written or compacted in either since they were the same, and the end of
// each table. A range of such keys may be deleted only if it is all of them; Diff reads all then.
func Diff(ctx context.Context, from, to *pebble.DB, letter byte, fn func(key, was, is []byte) bool) (err error) {
	var a, b state
	defer func() { err = errors.Join(err, a.close(), b.close()) }()
	if err := errors.Join(a.open(ctx, from, letter), b.open(ctx, to, letter)); err != nil {
		return err
	}
	shared := common(&a, &b)
	if shared != nil {
		if err := errors.Join(a.leaveOut(shared), b.leaveOut(shared)); err != nil {
			return err
		}
	}
	a.all.First()
	b.all.First()
	for n := 1; ctx.Err() == nil; n++ {
		if n%256 == 0 {
			progress.From(ctx).Add(progress.Records, 256)
		}
		if shared != nil && !skip(&a, &b) {
			break
		}
		key := least(a.key(), b.key())
		was, is := a.value(key), b.value(key)
		if key == nil || a.all.Error() != nil || b.all.Error() != nil { // which close tells
			break
		}
		if (was == nil || is == nil || !bytes.Equal(was, is)) && !fn(key, was, is) {
			break
		}
		if was != nil {
			a.all.Next()
		}
		if is != nil {
			b.all.Next()
		}
	}
	return context.Cause(ctx)
}

// state is a store at one moment.
type state struct {
	bounds pebble.IterOptions
	all    *pebble.Iterator
	tables map[string]uint64 // bytes by id; nil if a range was deleted, which names no keys
	bytes  uint64            // of all tables

	rest    *pebble.Iterator // without the tables that the other has, too
	suspect []byte           // the next key in rest; nil at its end
	next    func() ([]byte, bool)
	stop    func()
}

// open takes the present state. Tables are listed last: one that has gone meanwhile is then
// read, though both may have it, and one that has come is in no other state.
func (s *state) open(ctx context.Context, db *pebble.DB, letter byte) (err error) {
	low, high := []byte{letter}, []byte{letter + 1}
	s.bounds = pebble.IterOptions{LowerBound: low, UpperBound: high}
	if s.all, err = db.NewIter(&s.bounds); err != nil {
		return err
	}
	cleared := false
	note := func(_, _ []byte, _ pebble.SeqNum) error { cleared = true; return nil }
	if err := db.ScanInternal(ctx, block.CategoryUnknown, low, []byte{letter, 0}, nil, note, nil, nil, nil); err != nil || cleared {
		return err
	}
	levels, err := db.SSTables(pebble.WithProperties(), pebble.WithKeyRangeFilter(low, high))
	tables := map[string]uint64{}
	for _, level := range levels {
		for _, t := range level {
			if t.Properties.NumRangeDeletions > 0 {
				return nil
			}
			if id := t.Properties.UserProperties[tableIDName]; id != "" && !t.Virtual {
				tables[id[1:]] = t.Size // the first byte is Pebble's
			}
			s.bytes += t.Size
		}
	}
	s.tables = tables
	return err
}

// common returns the tables that both have; nil if they are so few that reading all is quicker.
func common(a, b *state) tableSet {
	shared, size := tableSet{}, uint64(0)
	for id, n := range a.tables {
		if _, has := b.tables[id]; has {
			shared[id], size = true, size+n
		}
	}
	if size*4 <= a.bytes+b.bytes {
		return nil
	}
	return shared
}

// leaveOut begins to go through the keys outside of some tables. An iterator does not stop at
// a key that is deleted, but it does ask whether to skip it.
func (s *state) leaveOut(shared tableSet) (err error) {
	var tell func([]byte) bool
	more := true
	o := s.bounds
	o.PointKeyFilters = []pebble.BlockPropertyFilter{shared}
	o.SkipPoint = func(key []byte) bool { more = more && tell(key); return more }
	if s.rest, err = s.all.Clone(pebble.CloneOptions{IterOptions: &o}); err != nil {
		return err
	}
	s.next, s.stop = iter.Pull(func(yield func([]byte) bool) {
		tell = yield
		s.rest.First()
	})
	s.suspect, _ = s.next()
	return nil
}

// skip moves both to the next key that may differ, and reports whether there is one.
func skip(a, b *state) bool {
	at := least(a.key(), b.key())
	if at == nil {
		return false
	}
	for _, s := range []*state{a, b} {
		for s.suspect != nil && bytes.Compare(s.suspect, at) < 0 {
			s.suspect, _ = s.next()
		}
	}
	to := least(a.suspect, b.suspect)
	for _, s := range []*state{a, b} {
		if key := s.key(); key != nil && bytes.Compare(key, to) < 0 {
			s.all.SeekGE(to)
		}
	}
	return to != nil
}

// least returns the first of two keys, of which nil is the end.
func least(a, b []byte) []byte {
	if a == nil || b != nil && bytes.Compare(b, a) < 0 {
		return b
	}
	return a
}

// key returns where the state stands, nil at the end.
func (s *state) key() []byte {
	if !s.all.Valid() {
		return nil
	}
	return s.all.Key()
}

// value returns that of a key if the state stands there, else nil.
func (s *state) value(key []byte) []byte {
	if key == nil || !bytes.Equal(s.key(), key) {
		return nil
	}
	if v := s.all.Value(); v != nil {
		return v
	}
	return []byte{}
}

func (s *state) close() (err error) {
	if s.rest != nil {
		s.stop()
		err = s.rest.Close()
	}
	if s.all != nil {
		err = errors.Join(err, s.all.Close())
	}
	return err
}

// tableIDName is the property of a table that is its id.
const tableIDName = "atoll.table"

// tableSet is a pebble.BlockPropertyFilter that leaves out the tables with these ids.
type tableSet map[string]bool

func (tableSet) Name() string                                           { return tableIDName }
func (s tableSet) Intersects(id []byte) (bool, error)                   { return !s[string(id)], nil }
func (s tableSet) SyntheticSuffixIntersects(id, _ []byte) (bool, error) { return s.Intersects(id) }

// tableID is a pebble.BlockPropertyCollector that gives a table its id, and its blocks nothing.
type tableID struct{}

func newTableID() pebble.BlockPropertyCollector { return tableID{} }

func (tableID) FinishTable(b []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, rand.Uint64()), rand.Uint64()), nil
}

func (tableID) Name() string                                           { return tableIDName }
func (tableID) AddPointKey(pebble.InternalKey, []byte) error           { return nil }
func (tableID) AddRangeKeys(sstable.Span) error                        { return nil }
func (tableID) SupportsSuffixReplacement() bool                        { return false }
func (tableID) AddCollectedWithSuffixReplacement(_, _, _ []byte) error { return errors.ErrUnsupported }
func (tableID) FinishDataBlock(b []byte) ([]byte, error)               { return b, nil }
func (tableID) AddPrevDataBlockToIndexBlock()                          {}
func (tableID) FinishIndexBlock(b []byte) ([]byte, error)              { return b, nil }
