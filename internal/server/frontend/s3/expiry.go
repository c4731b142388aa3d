package s3

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// firstExpiry is how long after its start a server first looks for what has expired, and expiryEvery how often after that.
	firstExpiry = 5 * time.Minute
	expiryEvery = time.Hour
)

// expiry knows which buckets a pass has to open besides those with lifecycle rules.
type expiry struct {
	wake  chan struct{}
	clock gateway.Clock // Only expireUntil uses it.

	mu sync.Mutex
	// used has the buckets that were opened here since the last pass, or in which that has left uploads. Others stay
	// closed, so after a restart or a move their abandoned uploads wait for their next use.
	used      map[string]bool
	requested map[string]bool // These buckets have new rules.
}

func (e *expiry) init() {
	e.wake, e.used, e.requested = make(chan struct{}, 1), map[string]bool{}, map[string]bool{}
}

func (e *expiry) note(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.used[name] = true
}

func (e *expiry) request(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.requested[name] = true
	signal(e.wake)
}

// take empties one of the sets and returns what it had.
func (e *expiry) take(set *map[string]bool) (names map[string]bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	names, *set = *set, map[string]bool{}
	return names
}

func (f *Frontend) expireUntil(ctx context.Context) {
	timer := time.NewTimer(firstExpiry)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.expiry.wake:
			f.expire(ctx, f.expiry.take(&f.expiry.requested))
		case <-timer.C:
			f.expire(ctx, f.dueBuckets(ctx))
			timer.Reset(expiryEvery)
		}
	}
}

// dueBuckets returns the buckets of a periodic pass. Every gateway tries those with rules, and the primary acts.
func (f *Frontend) dueBuckets(ctx context.Context) map[string]bool {
	names := f.expiry.take(&f.expiry.used)
	if !f.env.Gateway {
		return names
	}
	err := f.env.Catalog.EachMedium(ctx, catalog.KindFS, func(m catalog.Medium) {
		if rules, err := rulesOf(m); err == nil && rules.HasLifecycle() && isBucket(m) && !mediaset.Mirrored(m) {
			names[m.Name] = true
		}
	})
	if err != nil && ctx.Err() == nil {
		f.env.Log.Warn("buckets not listed for expiry; retrying in an hour", "err", err)
	}
	return names
}

func (f *Frontend) expire(ctx context.Context, names map[string]bool) {
	f.expiry.clock.Evidence = f.env.Catalog.Clock().Read()
	f.expiry.clock.Read(f.expiry.clock.Evidence.Now)
	for name := range names {
		if f.env.Catalog.State().DeletionPaused() {
			f.expiry.note(name)
			continue
		}
		unfinished, err := f.gateway.Expire(context.WithValue(mediaset.AsTransient(ctx), upkeepKey{}, true), name, f.expiry.clock)
		failed := err != nil && !errors.Is(err, atoll.ErrNotExist) && !errors.Is(err, atoll.ErrReadOnly) && ctx.Err() == nil
		if failed || unfinished && err == nil {
			f.expiry.note(name)
		}
		if failed {
			f.env.Log.Warn("expired objects not deleted; retrying in an hour", "bucket", name, "err", err)
		}
	}
}

// upkeepKey marks the context of a pass, which does not count as a use of the bucket.
type upkeepKey struct{}
