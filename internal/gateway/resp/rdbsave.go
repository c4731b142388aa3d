package resp

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// This file encodes keys as RDB, for DUMP, MIGRATE, SYNC and exports.

// rdbTypes has the type for each kind of key.
var rdbTypes = [...]rdb.Type{db.String: rdb.String, db.List: rdb.List, db.Hash: rdb.Hash, db.Set: rdb.Set, db.ZSet: rdb.SortedSet, db.Stream: rdb.Stream}

// Exported says what an export has written.
type Exported struct {
	Keys      int64
	Libraries int64
}

// ExportOptions say how Export writes a database.
type ExportOptions struct {
	Number    int64 // The keys get this database number in the file.
	ForValkey bool  // The expiry of hash fields, if there is any, is in Valkey's encoding.
	// Lost, if it is set, gets a description of each part that cannot be read. The export then goes on.
	Lost func(what string)
}

// Export writes a database as it is now as an RDB file. The database cannot close before a write
// has returned, so abort is called when a write that waits must give up.
func Export(ctx context.Context, d *db.DB, o ExportOptions, out io.Writer, abort func()) (done Exported, err error) {
	err = d.Snapshot(ctx, func(ctx context.Context, s *db.Snapshot) (err error) {
		defer context.AfterFunc(ctx, abort)()
		w := rdb.NewWriter(out)
		var timed bool
		var libraries map[string]string
		keys := s.Keys
		if o.Lost == nil {
			timed, libraries = s.FieldsExpire(), s.Libraries()
		} else {
			timed, libraries = salvageHeader(s, o.Lost)
			keys = readableKeys(ctx, d, s, o.Lost)
		}
		if timed {
			w.BeginTimed(o.ForValkey)
		} else {
			w.Begin()
		}
		for _, name := range slices.Sorted(maps.Keys(libraries)) {
			w.Library([]byte(libraries[name]))
		}
		if done.Keys, err = saveKeys(w, d, s, o.Number, keys); err == nil {
			err = w.End()
		}
		done.Libraries = int64(len(libraries))
		return err
	})
	return done, err
}

// keyWalk calls a function for keys of a snapshot, as db.Snapshot.Keys does.
type keyWalk = func(func(tx *db.Tx, kind db.Kind, name []byte) error) error

// saveKeys writes the keys of a snapshot that each visits as the database with a number.
func saveKeys(w *rdb.Writer, d *db.DB, s *db.Snapshot, number int64, each keyWalk) (keys int64, err error) {
	err = each(func(tx *db.Tx, kind db.Kind, name []byte) error {
		if s.Shared(kind, name) {
			return fmt.Errorf("key %.200q has values of several types, and Redis allows one: %w", name, atoll.ErrUnsupported)
		}
		keys++
		if keys == 1 {
			w.Database(number)
		}
		expiry, _ := tx.Expires(kind, name)
		w.Key(name, typeToSave(tx, kind, name), expiry)
		return saveValue(w, tx, d.Split(), kind, name)
	})
	return keys, err
}

// payloadOf returns Redis's payload for a key that exists.
func payloadOf(tx *db.Tx, split bool, key []byte) (p []byte, err error) {
	kind := tx.Kind(key)
	p = rdb.AppendPayload(nil, typeToSave(tx, kind, key), func(w *rdb.Writer) { err = saveValue(w, tx, split, kind, key) })
	return p, err
}

// typeToSave returns the type as which saveValue writes a key.
func typeToSave(tx *db.Tx, kind db.Kind, key []byte) rdb.Type {
	if kind == db.Hash && tx.FirstFieldExpiry(key) != 0 {
		return rdb.TimedHash
	}
	return rdbTypes[kind]
}

// saveValue writes the value of a key of a kind.
func saveValue(w *rdb.Writer, tx *db.Tx, split bool, kind db.Kind, key []byte) (err error) {
	switch kind {
	case db.String:
		size, _ := tx.Strlen(key)
		tx.Hold(int(size))
		w.Count(size)
		for at := int64(0); at < size && w.Err() == nil; at += partBytes {
			w.Raw(tx.Part(key, at, at+partBytes))
		}
	case db.Stream:
		s, _ := tx.Entries(key, false)
		w.Stream(streamValue(w, tx, s))
	case db.List:
		n, _ := tx.Len(kind, key)
		w.Count(n)
		err = tx.Range(key, 0, -1, func(v db.Value) bool {
			tx.Hold(len(v))
			w.String(v.Text())
			return w.Err() == nil
		})
	default:
		err = saveMembers(w, tx, split, kind, key)
	}
	if err != nil {
		return err
	}
	return w.Err()
}

func saveMembers(w *rdb.Writer, tx *db.Tx, split bool, kind db.Kind, key []byte) (refusal error) {
	n, _ := tx.Len(kind, key)
	if typeToSave(tx, kind, key) == rdb.TimedHash {
		w.TimedFields(n, tx.FirstFieldExpiry(key))
		return tx.EachField(key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value, at int64) bool {
			tx.Hold(len(name) + len(v))
			w.TimedField(name, v.Text(), at)
			return w.Err() == nil
		})
	}
	w.Count(n)
	_ = tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool {
		// The key is known to have this kind.
		tx.Hold(len(name) + len(v))
		w.String(name)
		switch {
		case kind == db.Hash:
			w.String(v.Text())
		case kind == db.ZSet && !split:
			w.Score(db.ScoreOf(v).Float())
		case kind == db.ZSet:
			score := db.ScoreOf(v).Int()
			if back, ok := wholeScore(float64(score)); !ok || back != score {
				refusal = fmt.Errorf("key %.200q has the score %d, which Redis would round: %w", key, score, atoll.ErrUnsupported)
			}
			w.Score(float64(score))
		}
		return refusal == nil && w.Err() == nil
	})
	return refusal
}

// wholeScore returns a score as a split database has it, and whether that is the same number.
func wholeScore(score float64) (int64, bool) {
	if score != math.Trunc(score) || score < math.MinInt64 || score >= math.MaxInt64 {
		return 0, false
	}
	return int64(score), true
}

// streamValue describes a stream to a writer. Its sequences stop when that has failed.
func streamValue(w *rdb.Writer, tx *db.Tx, s *db.Entries) rdb.StreamValue {
	state := s.State()
	v := rdb.StreamValue{Last: rdb.ID(state.Last), Deleted: rdb.ID(state.Gone), Added: state.Added}
	v.Entries = func(yield func(rdb.ID, [][]byte) bool) {
		s.Each(db.StreamID{}, db.MaxStreamID(), false, func(id db.StreamID, fields [][]byte) bool {
			tx.Hold(int(sizeOf(fields)))
			return w.Err() == nil && yield(rdb.ID(id), fields)
		})
	}
	for _, g := range s.Groups() {
		group := rdb.GroupValue{Name: g.Name, Last: rdb.ID(g.Last), Read: g.Read}
		for _, m := range g.Consumers() {
			group.Consumers = append(group.Consumers, rdb.ConsumerValue{Name: m.Name, Seen: m.Seen, Pending: m.Pending})
		}
		group.Pending = func(yield func(rdb.Delivery) bool) {
			g.Deliveries(db.StreamID{}, db.MaxStreamID(), func(id db.StreamID, d db.Delivery) bool {
				tx.Hold(0)
				return w.Err() == nil && yield(rdb.Delivery{ID: rdb.ID(id), Consumer: d.Consumer, Time: d.Time, Count: d.Count})
			})
		}
		v.Groups = append(v.Groups, group)
	}
	return v
}
