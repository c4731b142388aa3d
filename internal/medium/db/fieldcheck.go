package db

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// fieldTimes compares the row of a hash with the records of its fields' expiry.
func (c *checker) fieldTimes(ctx context.Context, key []byte, w *row) error {
	if w.times.count == 0 {
		return nil
	}
	if c.counters.format < formatFieldTimes {
		return fmt.Errorf("hash %q has expiring fields in a database of format %d: %w", key[2:], c.counters.format, atoll.ErrCorrupt)
	}
	var byName, byTime int64
	lo := collection(nil, prefixElement, w.timesID())
	err := c.each(ctx, lo, after(lo), func(name, val []byte) error {
		byName++
		field := name[9:]
		at, err := decodeFieldTime(val)
		if err == nil && at < w.times.due {
			err = fmt.Errorf("it expires before the row says: %w", atoll.ErrCorrupt)
		}
		if err == nil {
			err = errors.Join(c.has(w.timeKey(at, field)), c.has(append(collection(nil, prefixElement, w.id), field...)))
		}
		if err != nil {
			return fmt.Errorf("hash %q, field %q: %w", key[2:], field, err)
		}
		return nil
	})
	if err == nil {
		err = c.each(ctx, w.timeKey(0, nil), w.timesEnd(), func(_, _ []byte) error { byTime++; return nil })
	}
	if err != nil {
		return err
	}
	if byName != w.times.count || byTime != byName {
		return fmt.Errorf("hash %q has %d expiries by name and %d by time, its row says %d: %w", key[2:], byName, byTime, w.times.count, atoll.ErrCorrupt)
	}
	if err := c.has(expiryKey(prefixFieldsDue, w.times.due, string(key))); err != nil {
		return fmt.Errorf("hash %q: %w", key[2:], err)
	}
	return nil
}

// get reads a record that must exist. Its value is valid until the closer is closed.
func (c *checker) get(key []byte) ([]byte, io.Closer, error) {
	val, closer, err := c.snap.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		err = fmt.Errorf("record %x is missing: %w", key, atoll.ErrCorrupt)
	}
	return val, closer, err
}

// has returns ErrCorrupt if the key has no record.
func (c *checker) has(key []byte) error {
	_, closer, err := c.get(key)
	if err != nil {
		return err
	}
	return closer.Close()
}

// fieldsDue compares the index of hashes with expiring fields with their rows.
func (c *checker) fieldsDue(ctx context.Context) error {
	return c.each(ctx, []byte{prefixFieldsDue}, []byte{prefixFieldsDue + 1}, func(key, _ []byte) error {
		val, closer, err := c.get(append([]byte{prefixRow}, key[9:]...))
		if err != nil {
			return fmt.Errorf("expiring fields of key %q: %w", key[10:], err)
		}
		defer closer.Close()
		w, err := decodeRow(val)
		if err == nil && uint64(w.times.due) != binary.BigEndian.Uint64(key[1:]) {
			err = fmt.Errorf("the fields of key %q are due at another time: %w", key[10:], atoll.ErrCorrupt)
		}
		return err
	})
}
