package resp

import (
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// This file turns the items of an RDB value into a key, for RESTORE and imports.

var errTwice = fmt.Errorf("a member, field or group occurs twice: %w", atoll.ErrCorrupt)

// kindOf returns the kind of key for a type.
func kindOf(t rdb.Type) db.Kind { return db.Kind(slices.Index(rdbTypes[:], t)) }

// recordBytes is about what a record takes beside its contents.
const recordBytes = 24

// itemBytes returns about how much of a database an item takes.
func itemBytes(it *rdb.Item) int64 {
	n := len(it.Name) + len(it.Value) + recordBytes
	for _, p := range it.Fields {
		n += len(p) + 1
	}
	return int64(n)
}

// storable returns why a database cannot hold an item, nil if it can.
func storable(it *rdb.Item, split bool) error {
	switch {
	case it.Kind == rdb.Idempotence:
		return fmt.Errorf("the stream remembers %d ids for XADD IDMP: %w", it.Number, ErrLossy)
	case it.Kind == rdb.Member && split:
		if _, ok := wholeScore(it.Score); !ok {
			return fmt.Errorf("member %.200q has the score %v, and those of a split database are integers: %w", it.Name, it.Score, atoll.ErrUnsupported)
		}
	}
	return nil
}

// builder makes a key from the items of its value, which may be spread over many transactions.
type builder struct {
	split bool
	key   []byte
	kind  db.Kind

	// A pending entry comes before its owner, and belongs to the consumer with the empty name until
	// then. Entries that XNACK has released stay with that one, as Redis shows them.
	group []byte
	named bool // The file has a consumer with the empty name.

	// These handles are valid only in the current db.Tx.
	stream *db.Entries
	open   *db.Group
}

// resetHandles drops the handles of the previous db.Tx.
func (b *builder) resetHandles() { b.stream, b.open = nil, nil }

// begin starts a key that does not exist.
func (b *builder) begin(key []byte, kind db.Kind) {
	b.key, b.kind = append(b.key[:0], key...), kind
	b.resetHandles()
}

// add stores an item that is storable. It keeps nothing of it.
func (b *builder) add(tx *db.Tx, it *rdb.Item) (err error) {
	fresh := true
	switch {
	case b.kind == db.Stream:
		return b.addToStream(tx, it)
	case it.Kind == rdb.StringPart && it.Number == 0:
		tx.Set(b.key, db.Raw(it.Value), false)
	case it.Kind == rdb.StringPart:
		_, err = tx.Patch(b.key, it.Number, it.Value, "set")
	case it.Kind == rdb.Element:
		_, err = tx.Push(b.key, false, db.Raw(it.Value))
	case it.Kind == rdb.Field:
		fresh, err = tx.HSetUntil(b.key, it.Name, db.Raw(it.Value), it.Time)
	case b.kind == db.Set:
		fresh, err = tx.SAdd(b.key, it.Name)
	default:
		score := db.FloatScore(it.Score)
		if b.split {
			score = db.IntScore(int64(it.Score))
		}
		var result db.ZResult
		result, err = tx.ZPut(b.key, it.Name, score, db.ZNew)
		fresh = result.Added
	}
	if err == nil && !fresh {
		return errTwice
	}
	return err
}

func (b *builder) addToStream(tx *db.Tx, it *rdb.Item) (err error) {
	if b.stream == nil {
		if b.stream, err = tx.Entries(b.key, true); err != nil {
			return err
		}
	}
	switch id := db.StreamID(it.ID); it.Kind {
	case rdb.Entry:
		b.stream.Add(id, it.Fields)
	case rdb.StreamState:
		b.stream.SetState(db.StreamState{Last: id, Gone: db.StreamID(it.Deleted), Added: it.Number})
	case rdb.Group:
		if b.stream.Group(it.Name) != nil {
			return errTwice
		}
		b.group, b.named = append([]byte{}, it.Name...), false
		b.open = b.stream.NewGroup(b.group, id, it.Number)
	default:
		if b.open == nil {
			b.open = b.stream.Group(b.group)
		}
		b.addToGroup(b.open, it)
	}
	return nil
}

func (b *builder) addToGroup(g *db.Group, it *rdb.Item) {
	nobody := []byte{}
	switch id := db.StreamID(it.ID); it.Kind {
	case rdb.Pending:
		if g.Pending == 0 {
			g.Keep(&db.Consumer{Name: nobody})
		}
		g.Deliver(id, db.Delivery{Consumer: nobody, Time: it.Time, Count: it.Number})
	case rdb.Consumer:
		b.named = b.named || len(it.Name) == 0
		m := &db.Consumer{Name: it.Name, Seen: it.Time}
		if known := g.Consumer(it.Name); known != nil {
			m.Pending = known.Pending
		}
		g.Keep(m)
	case rdb.Owned:
		if d, ok := g.Delivery(id); ok { // Otherwise the reader fails at the end of the group.
			d.Consumer = it.Name
			g.Deliver(id, d)
		}
	case rdb.EndGroup:
		if m := g.Consumer(nobody); m != nil && m.Pending == 0 && !b.named {
			g.DropConsumer(m)
		}
	}
}

// A payload is stored in one transaction, and compression lets a small one stand for a vast value. So
// beyond a floor, its bytes and elements must be in proportion to its size. Payloads of our own DUMP always are.
const (
	restoreBytes     = 64 << 20
	restoreElements  = 256 << 10
	restoreExpansion = 16
)

// unpackRedis checks one of Redis's payloads, and returns a function that makes its value, and
// how many bytes that takes. hold is db.Tx.Hold.
func unpackRedis(split bool, p []byte, hold func(int)) (kind db.Kind, size int64, put func(tx *db.Tx, key []byte), err error) {
	names, items := make(map[string]bool), 0
	limit := min(max(restoreBytes, restoreExpansion*int64(len(p))), maxRequest)
	err = rdb.Payload(p, limit, func(it *rdb.Item) error {
		switch it.Kind {
		case rdb.Key:
			kind = kindOf(it.Type)
			return nil
		case rdb.EndKey:
			return nil
		case rdb.Member, rdb.Field, rdb.Group:
			if names[string(it.Name)] {
				return errTwice
			}
			hold(len(it.Name))
			names[string(it.Name)] = true
		}
		items, size = items+1, size+itemBytes(it)
		if size-int64(items)*recordBytes > limit || items > max(restoreElements, len(p)) {
			return fmt.Errorf("the value is out of proportion to its payload: %w", atoll.ErrTooLarge)
		}
		return storable(it, split)
	})
	if err == nil && items == 0 {
		err = fmt.Errorf("an empty collection: %w", atoll.ErrCorrupt)
	}
	if err != nil {
		return db.None, 0, nil, err
	}
	return kind, size, func(tx *db.Tx, key []byte) {
		b, spiller := builder{split: split}, tx.Spiller()
		b.begin(key, kind)
		_ = rdb.Payload(p, 0, func(it *rdb.Item) error { // The payload was validated above.
			if it.Kind == rdb.Key || it.Kind == rdb.EndKey {
				return nil
			}
			spiller.Step()
			return b.add(tx, it)
		})
	}, nil
}

// payloadError returns the reply to a payload that is refused.
func payloadError(err error) string {
	switch {
	case errors.Is(err, rdb.ErrPayload):
		return "ERR DUMP payload version or checksum are wrong"
	case errors.Is(err, atoll.ErrCorrupt):
		return "ERR Bad data format"
	case errors.Is(err, atoll.ErrTooLarge):
		return "ERR " + rdb.Cause(err).Error() + "; use atoll db import"
	}
	return "ERR Bad data format: " + rdb.Cause(err).Error()
}
