package catalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// readRecord decodes a record, or returns ErrNotExist.
func (c *client) readRecord(ctx context.Context, key string, into any) error {
	rev, err := c.readOptional(ctx, key, into)
	if err == nil && rev == 0 {
		return atoll.ErrNotExist
	}
	return err
}

// readOptional decodes a record if it exists, and returns its revision or 0.
func (c *client) readOptional(ctx context.Context, key string, into any) (rev int64, err error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, key)
	if err != nil || got[0].Mod == 0 {
		return 0, err
	}
	return got[0].Mod, decode(got[0], into)
}

// readAll decodes the records of a range, as they were at one revision.
func (c *client) readAll[T any](ctx context.Context, s Scan, decode func(KeyValue) (T, error)) ([]T, error) {
	kvs, _, err := c.scan(ctx, s.Prefix, s.After, s.Limit)
	records := make([]T, len(kvs))
	for i := 0; i < len(kvs) && err == nil; i++ {
		records[i], err = decode(kvs[i])
	}
	if err != nil {
		return nil, err
	}
	return records, nil
}

// each calls fn for every record under a prefix that exists throughout the call. It holds one page at a time.
func (c *client) each[T any](ctx context.Context, prefix string, decode func(KeyValue) (T, error), fn func(T) error) error {
	_, err := c.walk(ctx, Scan{Prefix: prefix}, false, func(page []KeyValue) error {
		for _, kv := range page {
			record, err := decode(kv)
			if err == nil {
				err = fn(record)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// manyOf reads one key of each of some media.
func (c *client) manyOf[T any](ctx context.Context, ids []atoll.MediumID, key func(atoll.MediumID) string, read func(KeyValue) (T, error)) (map[atoll.MediumID]T, error) {
	ctx, done := bound(ctx)
	defer done()
	out := make(map[atoll.MediumID]T, len(ids))
	for part := range slices.Chunk(ids, maxTxnOps) {
		keys := make([]string, len(part))
		for i, id := range part {
			keys[i] = key(id)
		}
		got, err := c.read(ctx, keys...)
		if err != nil {
			return nil, fmt.Errorf("read %s and %d more: %w", keys[0], len(ids)-1, err)
		}
		for i, kv := range got {
			if x, err := read(kv); err == nil {
				out[part[i]] = x
			}
		}
	}
	return out, nil
}

// decodeAs is decode for a record that needs nothing of its key.
func decodeAs[T any](kv KeyValue) (record T, err error) {
	err = decode(kv, &record)
	return record, err
}

// decodeOptional is decode, but leaves v as it is if the key does not exist.
func decodeOptional(kv KeyValue, v any) error {
	if kv.Mod == 0 {
		return nil
	}
	return decode(kv, v)
}
