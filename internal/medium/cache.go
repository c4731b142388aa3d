package medium

import (
	"container/list"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	defaultCacheBytes = 64 << 20
	// minCacheBytes holds the remaps of one pass of reordering, all of which a single read may need.
	minCacheBytes = 8 << 20
	// cacheItemBytes is about what the cache itself needs for an item.
	cacheItemBytes = 200
)

// Cache holds decoded remaps, manifests, pages of lengths and parts of segment tables for all media, clones and views of a
// process. A stored record never changes, so nothing is ever invalidated. Cache implements budget.Cache.
type Cache struct {
	mu          sync.Mutex
	used, limit int64
	items       map[cacheKey]*list.Element
	recent      list.List // Its values are cacheItems, the least recently used last.

	codec func() *blockCodec // It makes the codec when that is first needed.
}

type cacheKey struct {
	medium atoll.MediumID
	ref    Ref
}

type cacheItem struct {
	key   cacheKey
	value any
	bytes int64
}

// cacheable is a value that knows about how much memory it holds.
type cacheable interface{ memory() int }

// NewCache returns an empty cache of 64 MiB.
func NewCache() *Cache {
	return &Cache{limit: defaultCacheBytes, items: map[cacheKey]*list.Element{}, codec: sync.OnceValue(newBlockCodec)}
}

// Used returns how many bytes the cache holds.
func (c *Cache) Used() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used
}

// Resize sets how many bytes the cache may hold, and drops the excess.
func (c *Cache) Resize(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = max(bytes, minCacheBytes)
	c.evict()
}

func (c *Cache) evict() {
	for c.used > c.limit {
		item := c.recent.Remove(c.recent.Back()).(cacheItem)
		delete(c.items, item.key)
		c.used -= item.bytes
	}
}

// get returns the value of a record, or nil.
func (c *Cache) get(id atoll.MediumID, ref Ref) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.items[cacheKey{id, ref}]
	if e == nil {
		return nil
	}
	c.recent.MoveToFront(e)
	return e.Value.(cacheItem).value
}

// put adds the value of a record, and returns it or the one that was there first.
func (c *Cache) put(id atoll.MediumID, ref Ref, value cacheable) any {
	item := cacheItem{cacheKey{id, ref}, value, int64(value.memory()) + cacheItemBytes}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.items[item.key]; e != nil {
		return e.Value.(cacheItem).value
	}
	c.items[item.key] = c.recent.PushFront(item)
	c.used += item.bytes
	c.evict()
	return value
}

// drop frees the value of a record that has been replaced.
func (c *Cache) drop(id atoll.MediumID, ref Ref) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.items[cacheKey{id, ref}]; e != nil {
		delete(c.items, cacheKey{id, ref})
		c.used -= c.recent.Remove(e).(cacheItem).bytes
	}
}

// cached returns the value of a record, which it loads unless the cache has it.
func cached[T cacheable](c *Cache, id atoll.MediumID, ref Ref, load func() (T, error)) (T, error) {
	if value, ok := c.get(id, ref).(T); ok {
		return value, nil
	}
	value, err := load()
	if err != nil {
		return value, err
	}
	if first, ok := c.put(id, ref, value).(T); ok {
		return first, nil
	}
	return value, nil
}
