package objstore

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// historiesPerListing bounds how much of a listing is repeated after a failure.
const historiesPerListing = 20_000

// History sums up the versions of an object that has any with data. Its size does not depend on how many there are.
type History struct {
	Name string
	// Oldest and Newest are versions with data. They may be the same.
	Oldest, Newest Version
	// Count is how many versions have data.
	Count int
	// Deleted says that a delete marker follows Newest.
	Deleted bool
}

// ListHistories calls fn, until it returns false, once for each object whose name has the prefix and sorts after
// after, in ascending order. Unless before is zero, it ignores the versions and delete markers from that time on.
func ListHistories(ctx context.Context, b Bucket, prefix, after string, before time.Time, fn func(History) bool) error {
	for more := true; more; {
		var h History
		var disorder error
		wanted, count := true, 0
		deliver := func() {
			if after = h.Name; h.Newest.Name != "" {
				wanted = fn(h)
			}
			h, count = History{}, count+1
		}
		more = false
		err := b.ListVersions(ctx, prefix, after, func() { h = History{} }, func(v Version) bool {
			if v.Name < h.Name {
				disorder = fmt.Errorf("the store's listing of versions is not in ascending order: %w", atoll.ErrUnsupported)
				return false
			}
			if h.Name != "" && v.Name != h.Name {
				deliver()
				if more = wanted && count >= historiesPerListing; more || !wanted {
					return false
				}
			}
			if v.Name > after && !strings.HasSuffix(v.Name, "/") && (before.IsZero() || v.Modified.Before(before)) {
				h.add(v)
			}
			return true
		})
		if err != nil {
			return err
		}
		if disorder != nil {
			return disorder
		}
		if h.Name != "" {
			deliver()
		}
	}
	return nil
}

// add counts the next older version.
func (h *History) add(v Version) {
	if h.Name == "" {
		h.Name, h.Deleted = v.Name, v.Marker
	}
	if v.Marker {
		return
	}
	h.Count++
	if h.Oldest = v; h.Newest.Name == "" {
		h.Newest = v
	}
}

// FindHistory is ListHistories for one object. It may fail with ErrNotExist.
func FindHistory(ctx context.Context, b Bucket, name string, before time.Time) (found History, err error) {
	err = ListHistories(ctx, b, name, "", before, func(h History) bool { found = h; return false })
	if err == nil && found.Name != name {
		return History{}, fmt.Errorf("read %s: %w", name, atoll.ErrNotExist)
	}
	return found, err
}

// Versions returns the versions that a history sums up, the newest first, or the newest 10,000 of them. before is
// as in the call that has returned the history.
func (h History) Versions(ctx context.Context, b Bucket, before time.Time) ([]Version, error) {
	if h.Count <= 2 {
		return []Version{h.Newest, h.Oldest}[:h.Count], nil
	}
	var versions []Version
	err := b.ListVersions(ctx, h.Name, "", func() { versions = nil }, func(v Version) bool {
		if v.Name == h.Name && !v.Marker && (before.IsZero() || v.Modified.Before(before)) {
			versions = append(versions, v)
		}
		return v.Name == h.Name && len(versions) < maxVersions
	})
	return versions, err
}

// ListData returns the first 10,000 versions with data of the objects whose names have a prefix.
func ListData(ctx context.Context, b Bucket, prefix string) (versions []Version, err error) {
	err = b.ListVersions(ctx, prefix, "", func() { versions = nil }, func(v Version) bool {
		if !v.Marker {
			versions = append(versions, v)
		}
		return len(versions) < maxVersions
	})
	return versions, err
}
