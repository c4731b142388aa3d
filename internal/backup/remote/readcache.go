package remote

import (
	"container/list"
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/base/budget"
)

const (
	// MinReadCache is what a Reader keeps however short memory is: an index block and a few frames.
	MinReadCache = 4 << 20
	// maxLoads bounds the concurrent requests of a Reader, and so their buffers.
	maxLoads = 8
	// loadBytes allows for a frame as it is stored and as it is decoded.
	loadBytes = 2 * framePages * PageSize
	// entryBytes and extentBytes estimate the memory of a cache entry and of a decoded extent.
	entryBytes  = 2 << 10
	extentBytes = 48
)

// readCache keeps what a Reader has used most recently. Its values are immutable.
type readCache struct {
	share  *budget.Share
	memory *budget.Part
	loads  chan struct{} // loads holds a token for each running load.

	mu      sync.Mutex
	entries map[any]*list.Element
	order   list.List // order has the most recently used cacheEntry first.
	loading map[any]chan struct{}
}

type cacheEntry struct {
	key, value any
	bytes      int64
}

func newReadCache(share *budget.Share) *readCache {
	if share == nil {
		share = budget.NewCacheShare(budget.Copies, MinReadCache)
	}
	c := &readCache{share: share, loads: make(chan struct{}, maxLoads), entries: map[any]*list.Element{}, loading: map[any]chan struct{}{}}
	c.memory = share.Join(c.trim)
	return c
}

// cached returns the value of a key, and calls load if there is none. Concurrent callers share a
// successful load. load returns the value's size too, and must not use the cache.
func cached[T any](ctx context.Context, c *readCache, key any, load func() (T, int, error)) (none T, _ error) {
	for {
		value, busy := c.getOrReserve(key)
		if value != nil {
			return value.(T), nil
		}
		if busy == nil {
			break
		}
		select {
		case <-busy:
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
	defer c.unreserve(key)
	select {
	case c.loads <- struct{}{}:
		defer func() { <-c.loads }()
	case <-ctx.Done():
		return none, ctx.Err()
	}
	buffers := c.share.Claim()
	buffers.Set(loadBytes) // The caches give way.
	value, bytes, err := load()
	buffers.Release()
	if err == nil {
		c.put(key, value, bytes)
	}
	return value, err
}

// getOrReserve returns a value, or a channel that is closed when another's load ends. If it returns
// neither, the caller loads the value and then calls unreserve.
func (c *readCache) getOrReserve(key any) (value any, busy <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key]; e != nil {
		c.order.MoveToFront(e)
		return e.Value.(cacheEntry).value, nil
	}
	busy = c.loading[key]
	if busy == nil {
		c.loading[key] = make(chan struct{})
	}
	return nil, busy
}

func (c *readCache) unreserve(key any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.loading[key])
	delete(c.loading, key)
}

func (c *readCache) put(key, value any, bytes int) {
	entry := cacheEntry{key, value, int64(bytes) + entryBytes}
	c.mu.Lock()
	if old := c.entries[key]; old != nil {
		c.remove(old)
	}
	c.entries[key] = c.order.PushFront(entry)
	c.memory.Add(entry.bytes)
	c.mu.Unlock()
	c.trim()
}

func (c *readCache) trim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.memory.Used() > max(c.memory.Limit(), MinReadCache) {
		c.remove(c.order.Back())
	}
}

// remove drops an entry. The caller holds mu.
func (c *readCache) remove(e *list.Element) {
	entry := c.order.Remove(e).(cacheEntry)
	delete(c.entries, entry.key)
	c.memory.Add(-entry.bytes)
}
