package objstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxResolved is how many objects a view of the past remembers the version of.
const maxResolved = 4096

// Treatment says how a view of the past treats an object. By default it shows the newest version that is
// authentic, unless a delete marker follows.
type Treatment struct {
	// Permanent says that the object never changes. The view shows its best version, even if it has been deleted.
	Permanent bool
	// Revived says that a delete marker does not hide the object while one of its versions is locked.
	Revived bool
	// Checked says that the name alone means something, so that the object is hidden unless a version is authentic.
	Checked bool
}

// Judge tells a view of the past which versions to show. Dates do not suffice: at some stores the writer chooses
// them, and at all it can take a name before Atoll does.
type Judge interface {
	Treatment(name string) Treatment
	// Rank returns 0 if the object o in version is not authentic, and otherwise more for a more complete one.
	// Unless thorough, it need only tell apart versions of different sizes.
	Rank(ctx context.Context, version Store, o Object, thorough bool) (int, error)
}

// past is the Store that Bucket.AsOf returns.
type past struct {
	bucket *s3
	before time.Time
	judge  Judge

	mu       sync.Mutex
	resolved map[string]Version
}

func (s *s3) AsOf(t time.Time, judge Judge) Store {
	// Many stores date versions in whole seconds, and a later version must not pass for an earlier one.
	return &past{bucket: s, before: t.Truncate(time.Second), judge: judge, resolved: map[string]Version{}}
}

// choose returns the version that stands for an object, if any does. Unless it is for reading, that may be
// another one than Get reads.
func (p *past) choose(ctx context.Context, h History, reading bool) (_ Version, exists bool, err error) {
	how := p.judge.Treatment(h.Name)
	if h.Deleted && !how.Permanent {
		if !how.Revived {
			return Version{}, false, nil
		}
		if locked, err := p.locked(ctx, h); err != nil || !locked {
			return Version{}, false, err
		}
	}
	if !how.Checked && (h.Count == 1 || !reading && !how.Permanent) {
		return h.Newest, true, nil
	}
	versions, err := h.Versions(ctx, p.bucket, p.before)
	if err != nil {
		return Version{}, false, err
	}
	best, bestRank := h.Newest, 0
	if how.Permanent {
		best = h.Oldest
		slices.Reverse(versions)
	}
	for _, v := range versions {
		rank, err := p.judge.Rank(ctx, oneVersion{p, v.id}, v.object(), reading)
		if err != nil {
			return Version{}, false, err
		}
		if rank > bestRank {
			best, bestRank = v, rank
		}
		if bestRank > 0 && !how.Permanent {
			break
		}
	}
	return best, bestRank > 0 || !how.Checked, nil
}

// locked reports whether a version of an object is locked. Without the permission to ask, none is.
func (p *past) locked(ctx context.Context, h History) (bool, error) {
	versions, err := h.Versions(ctx, p.bucket, p.before)
	if err != nil {
		return false, err
	}
	locked, err := AnyLocked(ctx, p.bucket, versions, time.Now())
	if errors.Is(err, ErrRefused) || errors.Is(err, atoll.ErrUnsupported) {
		return false, nil
	}
	return locked, err
}

func (p *past) resolve(ctx context.Context, name string) (Version, error) {
	p.mu.Lock()
	v, exists := p.resolved[name]
	p.mu.Unlock()
	if exists {
		return v, nil
	}
	h, err := FindHistory(ctx, p.bucket, name, p.before)
	if err == nil {
		v, exists, err = p.choose(ctx, h, true)
	}
	if err != nil {
		return Version{}, err
	}
	if !exists {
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
	return oneVersion{p, v.id}.Get(ctx, name, off, buf)
}

func (p *past) List(ctx context.Context, prefix, after string, fn func(Object) bool) error {
	var failed error
	err := ListHistories(ctx, p.bucket, prefix, after, p.before, func(h History) bool {
		v, exists, err := p.choose(ctx, h, false)
		if failed = err; !exists {
			return err == nil
		}
		if h.Count == 1 {
			p.remember(v)
		}
		return fn(v.object())
	})
	return errors.Join(failed, err)
}

func (*past) Put(context.Context, string, []byte) error { return atoll.ErrReadOnly }

func (*past) Delete(context.Context, string) error { return atoll.ErrReadOnly }

func (p *past) Close() error { return p.bucket.Close() }

// oneVersion is a view whose Get reads the version with an ID.
type oneVersion struct {
	*past
	id string
}

func (o oneVersion) Get(ctx context.Context, name string, off int64, buf []byte) (n int, size int64, err error) {
	err = o.bucket.retry(ctx, "read", name, func() (err error) {
		n, size, err = o.bucket.get(ctx, o.bucket.prefix+name, o.id, off, buf)
		return err
	})
	return n, size, err
}

func (v Version) object() Object {
	return Object{Name: v.Name, Size: v.Size, Modified: v.Modified, Archived: v.archived}
}
