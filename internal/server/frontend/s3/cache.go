package s3

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// sweepAbove is the number of entries from which a cache drops the outdated ones.
const sweepAbove = 1024

// cache reuses records for atoll.S3CacheTime, counted from before they were read. It keeps no failure, so
// whatever is new is seen immediately.
type cache[T any] struct {
	mu      sync.Mutex
	entries map[string]*cached[T]
	swept   time.Time
}

type cached[T any] struct {
	value      T
	read       time.Time
	refreshing bool
}

func (c *cache[T]) get(ctx context.Context, name string, load func(context.Context, string) (T, error)) (T, error) {
	c.mu.Lock()
	now, e := time.Now(), c.entries[name]
	if e != nil {
		// One request renews an entry early, so that the others need not all do so when it ends.
		if age := now.Sub(e.read); age < atoll.S3CacheTime/2 || age < atoll.S3CacheTime && e.refreshing {
			defer c.mu.Unlock()
			return e.value, nil
		}
		e.refreshing = true
	}
	c.mu.Unlock()
	value, err := load(ctx, name)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		delete(c.entries, name)
		return value, err
	}
	if c.entries == nil {
		c.entries = map[string]*cached[T]{}
	}
	if len(c.entries) > sweepAbove && now.Sub(c.swept) > atoll.S3CacheTime {
		c.swept = now
		maps.DeleteFunc(c.entries, func(_ string, e *cached[T]) bool { return now.Sub(e.read) > atoll.S3CacheTime })
	}
	if e := c.entries[name]; e == nil || e.read.Before(now) {
		c.entries[name] = &cached[T]{value: value, read: now}
	}
	return value, nil
}

func (c *cache[T]) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.entries, name)
}
