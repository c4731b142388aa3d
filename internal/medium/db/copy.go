package db

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A large key is copied record by record to new ids, in bounded memory, and gets its row last. Within a database the
// records are spilled. Another database gets them from a snapshot in many turns, as drafts.

// keyCopy is a key that is being copied.
type keyCopy struct {
	source *Tx
	row    row
	ids    []uint64          // The source has records under these ids.
	newIDs map[uint64]uint64 // newIDs has the id of the copy for each of them.
}

func newKeyCopy(source *Tx, w *row) *keyCopy {
	k := &keyCopy{source: source, row: *w, ids: []uint64{w.id}}
	if w.times.count > 0 {
		k.ids = append(k.ids, w.timesID())
	}
	if w.kind == Stream {
		for _, g := range (&Entries{source, &rec{row: w}}).groups() {
			k.ids = append(k.ids, g.id)
		}
	}
	return k
}

// Large reports whether a key, the first kind of a name, is too large to be copied in one piece.
func (tx *Tx) Large(name []byte) bool {
	r := tx.one(None, name)
	switch {
	case r == nil || r.row.packed != nil:
		return false
	case r.row.kind == String:
		return r.row.long() && r.row.count > int64(tx.db.chunkBytes())
	}
	left := tx.db.chunkBytes()
	for _, id := range newKeyCopy(tx, r.row).ids {
		chunk, _ := tx.firstChunk(allOf(prefixElement, id))
		for _, p := range chunk {
			if left -= len(p.key) + len(p.val) + recCost; left <= 0 {
				return true
			}
		}
	}
	return false
}

// Copy copies a Large key with its expiry. It reports false if the target exists and must not be replaced.
// Transactions must not call it.
func (tx *Tx) Copy(from, to []byte, replace bool) bool {
	if !replace && tx.Exists(None, to) {
		return false
	}
	k, spiller := newKeyCopy(tx, tx.one(None, from).row), tx.Spiller()
	k.assignIDs(tx)
	_ = k.eachChunk(func(chunk []pair) error { // It has no other errors than these.
		k.put(tx, chunk)
		spiller.Step()
		return nil
	})
	k.finish(tx, to)
	return true
}

// CopyTo is Tx.Copy to another database, and returns when that is durable. Turns of both go on meanwhile. It also
// reports false if the key is gone by now, or is a sorted set with another type of scores. Each step may
// take as long as patience. With a Move, the copy gets no row if the key has changed.
func (db *DB) CopyTo(ctx context.Context, target *DB, kind Kind, from, to []byte, replace bool, move *Move, patience time.Duration) (copied bool, err error) {
	var snapshot *Snapshot
	_, err = db.inTurn(func(tx *Tx) (err error) {
		if err = move.Check(tx); err == nil {
			snapshot, err = tx.Snapshot()
		}
		return err
	})
	if snapshot == nil {
		return false, err
	}
	err = snapshot.Use(ctx, func(ctx context.Context, s *Snapshot) error {
		source := &s.view
		val := source.fetch(append([]byte{prefixRow, source.space(kind)}, from...))
		if val == nil {
			return nil
		}
		w, err := decodeRow(val)
		if err != nil || w.kind == ZSet && db.split != target.split {
			return err
		}
		if w.id == 0 || w.packed != nil {
			return fmt.Errorf("key %.200q was replaced before it was copied: %w", from, atoll.ErrBusy)
		}
		copied, err = newKeyCopy(source, w).send(ctx, target, to, replace, move, patience)
		return err
	})
	return copied, err
}

// send stores the copy in another database.
func (k *keyCopy) send(ctx context.Context, target *DB, to []byte, replace bool, move *Move, patience time.Duration) (copied bool, err error) {
	var drafts []*Draft
	defer func() {
		for _, d := range drafts {
			d.Close()
		}
	}()
	step := func(bytes int, fn func(*Tx)) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if err := target.Admit(ctx, int64(bytes)); err != nil {
			return err
		}
		return target.Update(ctx, func(tx *Tx) error {
			if len(drafts) > 0 && target.drafts[drafts[0].row.id] != drafts[0] {
				return fmt.Errorf("the database was cleared while a key was being copied to it: %w", atoll.ErrBusy)
			}
			if err := cmp.Or(context.Cause(ctx), k.source.db.Err()); err != nil { // A failed source reads as empty.
				return err
			}
			fn(tx)
			return nil
		})
	}
	free := func(tx *Tx) bool { return replace || !tx.Exists(None, to) }
	err = step(0, func(tx *Tx) {
		if free(tx) {
			k.assignIDs(tx)
			for _, id := range k.ids {
				drafts = append(drafts, tx.draftOf(k.newIDs[id], ZSet))
			}
		}
	})
	if err != nil || drafts == nil {
		return false, err
	}
	err = k.eachChunk(func(chunk []pair) error {
		bytes := 0
		for _, p := range chunk {
			bytes += len(p.key) + len(p.val)
		}
		return step(bytes, func(tx *Tx) { k.put(tx, chunk) })
	})
	if err == nil && move != nil {
		_, err = move.source.inTurn(move.Check)
	}
	if err != nil {
		return false, err
	}
	err = step(0, func(tx *Tx) {
		if copied = free(tx); copied {
			for _, d := range drafts {
				tx.del(tx.blind(collection(nil, prefixGarbage, d.row.id)))
			}
			k.finish(tx, to)
			move.Stored(tx)
		}
	})
	return copied && err == nil, err
}

func (k *keyCopy) assignIDs(target *Tx) {
	k.newIDs = map[uint64]uint64{}
	for _, id := range k.ids {
		if id&timesOfHash != 0 {
			k.newIDs[id] = k.newIDs[k.row.id] | timesOfHash
		} else {
			k.newIDs[id] = target.newID(nil)
		}
	}
}

// eachChunk is Tx.eachChunk for all records of the source.
func (k *keyCopy) eachChunk(fn func([]pair) error) error {
	for _, id := range k.ids {
		for _, prefix := range []byte{prefixElement, prefixScore} {
			if err := k.source.eachChunk(allOf(prefix, id), fn); err != nil {
				return err
			}
		}
	}
	return nil
}

// put stores records of the source under the new ids.
func (k *keyCopy) put(target *Tx, chunk []pair) {
	for _, p := range chunk {
		id, name := collectionOf([]byte(p.key[:collectionPrefix])), p.key[collectionPrefix:]
		if k.row.kind == Stream && id == k.row.id && name[0] == ofGroup { // A group's record begins with its id.
			c := cutter{b: p.val}
			group := k.newIDs[c.uvarint()]
			p.val = append(binary.AppendUvarint(nil, group), c.b...)
		}
		target.key = append(collection(target.key[:0], p.key[0], k.newIDs[id]), name...)
		r := target.blind(target.key)
		r.walked = true
		target.put(r, p.val)
	}
}

// finish stores the row, and with that the copy replaces what a name has held. Feeds get the event of an addition.
func (k *keyCopy) finish(tx *Tx, name []byte) {
	from := &k.row
	tx.Del(None, name)
	r := tx.find(tx.space(from.kind), name)
	tx.begin(r, from.kind)
	w := r.row
	w.id, w.count, w.head, w.val, w.packed = k.newIDs[from.id], from.count, from.head, from.val, nil
	switch {
	case from.kind == String:
		tx.atLeast(formatLong)
	case from.kind == Stream:
		state := *from.stream
		w.stream = &state
		tx.atLeast(formatStreams)
	case from.times.count > 0:
		w.times = fieldTimes{count: from.times.count, due: from.times.due}
		tx.atLeast(formatFieldTimes)
	}
	events := [kinds]string{String: "set", List: "rpush", Hash: "hset", Set: "sadd", ZSet: "zadd", Stream: "xadd"}
	tx.changed(r, " $lhszt"[from.kind], events[from.kind])
	if from.expire != 0 {
		tx.Expire(from.kind, name, from.expire)
	}
}
