package db

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
)

// Check reads the whole database as it is now and compares what is there twice:
// counters with keys, rows with their elements, members with scores, expiries.
// Turns go on meanwhile.
func (db *DB) Check(ctx context.Context) error {
	tx := db.Enter()
	if err := db.Err(); err != nil {
		tx.Leave()
		return err
	}
	if !db.version && len(tx.dirty) > 0 {
		tx.apply(false)
	}
	c := checker{db: db, counters: tx.counters, snap: db.index.NewSnapshot()}
	db.readers.Add(1)
	tx.Leave()
	defer db.readers.Done()
	defer c.snap.Close()
	progress.From(ctx).Step("checking keys", progress.Records, 0)
	return errors.Join(c.rows(ctx), c.expiries(ctx), c.fieldsDue(ctx), db.Err())
}

type checker struct {
	db       *DB
	snap     *pebble.Snapshot
	counters counters
	records  int // records counts what was read.
}

// each calls fn for all records from lo to hi.
func (c *checker) each(ctx context.Context, lo, hi []byte, fn func(key, val []byte) error) error {
	it, err := c.snap.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		if err := cmp.Or(context.Cause(ctx), c.db.Err()); err != nil { // Close waits for it
			return errors.Join(err, it.Close())
		}
		if c.records++; c.records%256 == 0 {
			progress.From(ctx).Add(progress.Records, 256)
		}
		if err := fn(it.Key(), it.Value()); err != nil {
			return errors.Join(err, it.Close())
		}
	}
	return it.Close()
}

func (c *checker) rows(ctx context.Context) error {
	var keys [kinds]int64
	err := c.each(ctx, []byte{prefixRow}, []byte{prefixRow + 1}, func(key, val []byte) error {
		w, err := decodeRow(val)
		if err != nil {
			return fmt.Errorf("key %q: %w", key[2:], err)
		}
		keys[w.kind]++
		if w.kind == String {
			return c.pieces(ctx, key[2:], w)
		}
		if err := c.fieldTimes(ctx, key, w); err != nil {
			return err
		}
		return c.collection(ctx, key[2:], w)
	})
	if err != nil {
		return err
	}
	if keys != c.counters.keys {
		return fmt.Errorf("keys of each kind are %v, counted %v: %w", keys[1:], c.counters.keys[1:], atoll.ErrCorrupt)
	}
	return nil
}

// pieces looks whether those of a long string lie within it.
func (c *checker) pieces(ctx context.Context, name []byte, w *row) error {
	if !w.long() {
		return nil
	}
	lo := collection(nil, prefixElement, w.id)
	return c.each(ctx, lo, after(lo), func(key, val []byte) error {
		if len(key) != len(lo)+8 || pieceAt(key) < 0 || int64(len(val)) > min(pieceBytes, w.count-pieceAt(key)) {
			return fmt.Errorf("string %q of %d bytes has %d under %x: %w", name, w.count, len(val), key, atoll.ErrCorrupt)
		}
		return nil
	})
}

// collection compares a collection's row with its elements.
func (c *checker) collection(ctx context.Context, name []byte, w *row) error {
	if w.kind == Stream {
		return c.stream(ctx, name, w)
	}
	lo := collection(nil, prefixElement, w.id)
	var n int64
	err := c.each(ctx, lo, after(lo), func(key, val []byte) error {
		if w.kind == List && binary.BigEndian.Uint64(key[9:])^1<<63 != uint64(w.head+n) {
			return fmt.Errorf("list %q has a gap at %d: %w", name, n, atoll.ErrCorrupt)
		}
		n++
		if w.kind != ZSet {
			return nil
		}
		s := scoreKey(nil, w.id, Score(binary.BigEndian.Uint64(val)), key[9:])
		if err := c.has(s); err != nil {
			return fmt.Errorf("sorted set %q, score of member %q: %w", name, key[9:], err)
		}
		return nil
	})
	if w.packed != nil { // whose own were counted when it was decoded
		n += w.count
	}
	if err == nil && n != w.count {
		err = fmt.Errorf("%v %q has %d elements, its row says %d: %w", w.kind, name, n, w.count, atoll.ErrCorrupt)
	}
	if err != nil || w.kind != ZSet {
		return err
	}
	lo, n = collection(nil, prefixScore, w.id), 0
	err = c.each(ctx, lo, after(lo), func(_, _ []byte) error { n++; return nil })
	if err == nil && n != w.count {
		err = fmt.Errorf("sorted set %q has %d scores for %d members: %w", name, n, w.count, atoll.ErrCorrupt)
	}
	return err
}

// stream compares a stream's row with its entries, and its groups with what is pending.
func (c *checker) stream(ctx context.Context, name []byte, w *row) error {
	n := [2]int64{}
	var groups []*Group
	s := &Entries{&c.db.tx, &rec{row: w}} // not used to read
	err := c.named(ctx, w.id, &n, func(name, val []byte) error {
		groups = append(groups, s.group(name, val))
		return c.db.Err()
	})
	if err == nil && n != [2]int64{w.count, w.groups()} {
		err = fmt.Errorf("stream %q has %d entries and groups, its row says %d and %d: %w", name, n, w.count, w.groups(), atoll.ErrCorrupt)
	}
	for _, g := range groups {
		if err != nil {
			return err
		}
		n = [2]int64{}
		var pending int64
		err = c.named(ctx, g.id, &n, func(name, val []byte) error {
			pending += g.consumer(name, val).Pending
			return c.db.Err()
		})
		if err == nil && (n[ofEntry] != g.Pending || pending != g.Pending) {
			err = fmt.Errorf("group %q of stream %q has %d pending entries, its consumers %d, its record says %d: %w",
				g.Name, name, n[ofEntry], pending, g.Pending, atoll.ErrCorrupt)
		}
	}
	return err
}

// named counts what is under ids and under names, and calls fn for the latter.
func (c *checker) named(ctx context.Context, id uint64, n *[2]int64, fn func(name, val []byte) error) error {
	lo := collection(nil, prefixElement, id)
	return c.each(ctx, lo, after(lo), func(key, val []byte) error {
		if len(key) < 10 || key[9] > ofGroup {
			return fmt.Errorf("element %x of a stream: %w", key, atoll.ErrCorrupt)
		}
		n[key[9]]++
		if key[9] == ofGroup {
			return fn(append([]byte{}, key[10:]...), val)
		}
		return nil
	})
}

func (c *checker) expiries(ctx context.Context) error {
	return c.each(ctx, []byte{prefixExpiry}, []byte{prefixExpiry + 1}, func(key, _ []byte) error {
		val, closer, err := c.get(append([]byte{prefixRow}, key[9:]...))
		if err != nil {
			return fmt.Errorf("expiry of key %q: %w", key[10:], err)
		}
		defer closer.Close()
		w, err := decodeRow(val)
		if err == nil && uint64(w.expire) != binary.BigEndian.Uint64(key[1:]) {
			err = fmt.Errorf("key %q has another expiry: %w", key[10:], atoll.ErrCorrupt)
		}
		return err
	})
}
