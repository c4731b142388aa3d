package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// A long range is read in pages, so that no request outlasts its deadline or makes
// etcd hold the whole range in memory. etcd limits a page by keys only; the number is
// chosen from the sizes in the page before.
const (
	firstPageKeys = 256
	minPageKeys   = 4
	maxPageKeys   = 4096
	pageBytes     = 2 << 20
	maxRescans    = 4 // A scan restarts when compaction removes its revision.
)

// scan returns up to limit (0: all) keys under prefix that are greater than after, as
// they were at one revision, and that revision.
func (c *client) scan(ctx context.Context, prefix, after string, limit int) (out []KeyValue, rev int64, err error) {
	for range maxRescans {
		out = nil
		rev, err = c.walk(ctx, Scan{Prefix: prefix, After: after, Limit: limit}, true, func(page []KeyValue) error {
			out = append(out, page...)
			return nil
		})
		if err == nil {
			return out, rev, nil
		}
		if !errors.Is(err, atoll.ErrConflict) {
			break
		}
	}
	return nil, 0, err
}

// walk calls fn for each page of a range and returns the revision of the first. With pinned, all pages show
// that revision, and walk returns ErrConflict if it is compacted meanwhile.
func (c *client) walk(ctx context.Context, all Scan, pinned bool, fn func([]KeyValue) error) (first int64, err error) {
	next := Scan{Prefix: all.Prefix, After: all.After, Limit: firstPageKeys}
	for seen := 0; ; {
		if all.Limit > 0 {
			next.Limit = min(next.Limit, all.Limit-seen)
		}
		page, rev, err := c.page(ctx, &next)
		if err == nil {
			err = fn(page)
		}
		if err != nil {
			return 0, err
		}
		first = cmp.Or(first, rev)
		seen += len(page)
		if len(page) < next.Limit || seen == all.Limit {
			return first, nil
		}
		size := 0
		for _, kv := range page {
			size += len(kv.Key) + len(kv.Value)
		}
		next.After = page[len(page)-1].Key
		next.Limit = max(minPageKeys, min(maxPageKeys, 4*len(page), pageBytes/(size/len(page))))
		if pinned {
			next.Rev = first
		}
	}
}

// page reads one page, retrying while the store does not answer. Each retry asks for
// fewer keys, in case their size was the cause; s.Limit is what was asked for last.
func (c *client) page(ctx context.Context, s *Scan) ([]KeyValue, int64, error) {
	ctx, done := bound(ctx)
	defer done()
	for backoff := retry.NewBackoff(retryWait, retryMax); ; {
		try, done := context.WithTimeout(ctx, tryTimeout)
		kvs, rev, err := c.tryPage(try, *s)
		done()
		if err == nil || definite(err) || errors.Is(err, atoll.ErrConflict) || backoff.Wait(ctx) != nil {
			return kvs, rev, err
		}
		s.Limit = min(s.Limit, max(minPageKeys, s.Limit/4))
	}
}

func (c *client) tryPage(ctx context.Context, s Scan) ([]KeyValue, int64, error) {
	if s.Rev == 0 {
		return c.kv.Range(ctx, s.Prefix, s.After, s.Limit)
	}
	res, err := c.kv.Txn(ctx, Txn{Scan: []Scan{s}})
	if err != nil {
		return nil, 0, fmt.Errorf("list keys under %s at revision %d: %w", s.Prefix, s.Rev, err)
	}
	return res.Scanned[0], s.Rev, nil
}
