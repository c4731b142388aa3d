package objstore

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// historiesPerListing bounds how much of a listing is repeated after a failure.
	historiesPerListing = 20_000
	// maxResolved is how many objects a view of the past remembers the version of.
	maxResolved = 4096
)

// History sums up the versions of an object that has any with data. Its size does not depend on how many there are.
type History struct {
	Name string
	// Oldest and Newest are versions with data. They may be the same.
	Oldest, Newest Version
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

// past is the Store that Bucket.AsOf returns.
type past struct {
	bucket    *s3
	before    time.Time
	permanent func(name string) bool

	mu       sync.Mutex
	resolved map[string]Version
}

func (s *s3) AsOf(t time.Time, permanent func(name string) bool) Store {
	// Many stores date versions in whole seconds, and a later version must not pass for an earlier one.
	return &past{bucket: s, before: t.Truncate(time.Second), permanent: permanent, resolved: map[string]Version{}}
}

// choose returns the version that stands for an object, if any does.
func (p *past) choose(h History) (_ Version, exists bool) {
	if p.permanent(h.Name) {
		return h.Oldest, true
	}
	return h.Newest, !h.Deleted
}

func (p *past) resolve(ctx context.Context, name string) (Version, error) {
	p.mu.Lock()
	v, exists := p.resolved[name]
	p.mu.Unlock()
	if exists {
		return v, nil
	}
	h, err := FindHistory(ctx, p.bucket, name, p.before)
	if err != nil {
		return Version{}, err
	}
	if v, exists = p.choose(h); !exists {
		return Version{}, fmt.Errorf("read %s: %w", name, atoll.ErrNotExist)
	}
	p.remember(v)
	return v, nil
}

func (p *past) remember(v Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.resolved) >= maxResolved {
		clear(p.resolved)
	}
	p.resolved[v.Name] = v
}

func (p *past) Get(ctx context.Context, name string, off int64, buf []byte) (n int, size int64, err error) {
	if err := checkName(name); err != nil {
		return 0, 0, err
	}
	v, err := p.resolve(ctx, name)
	if err != nil {
		return 0, 0, err
	}
	err = p.bucket.retry(ctx, "read", name, func() (err error) {
		n, size, err = p.bucket.get(ctx, p.bucket.prefix+name, v.id, off, buf)
		return err
	})
	return n, size, err
}

func (p *past) List(ctx context.Context, prefix, after string, fn func(Object) bool) error {
	return ListHistories(ctx, p.bucket, prefix, after, p.before, func(h History) bool {
		v, exists := p.choose(h)
		if !exists {
			return true
		}
		p.remember(v)
		return fn(Object{Name: v.Name, Size: v.Size, Modified: v.Modified, Archived: v.archived})
	})
}

func (*past) Put(context.Context, string, []byte) error { return atoll.ErrReadOnly }

func (*past) Delete(context.Context, string) error { return atoll.ErrReadOnly }

func (p *past) Close() error { return p.bucket.Close() }
