package pebblefs

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/budget"
)

// These constants bound the size of a memtable.
const (
	minMemtable = 256 << 10
	maxMemtable = 32 << 20
)

// Memory is the block cache that indexes of one kind share, and the source of their memtables.
// Its methods may be called concurrently.
type Memory struct {
	cache  *pebble.Cache
	tables *budget.Share

	mu struct {
		sync.Mutex
		allotted int64  // This many bytes are allotted to the memtables of open indexes.
		reserved int64  // This much of the cache is reserved, which lowers its capacity.
		release  func() // release ends that reservation.
		closed   bool
	}
}

var _ budget.Cache = (*Memory)(nil)

// NewMemory returns a cache that draws on the share blocks. Memtables draw on the share tables.
func NewMemory(blocks, tables *budget.Share) *Memory {
	m := &Memory{cache: pebble.NewCache(blocks.Ceiling()), tables: tables}
	m.mu.release = func() {}
	blocks.SetCache(m)
	return m
}

// Cache returns the cache, for the options of an index.
func (m *Memory) Cache() *pebble.Cache { return m.cache }

// Close gives the memory back when the last index is closed too.
func (m *Memory) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.closed = true
	m.cache.Unref()
}

// Used implements budget.Cache.
func (m *Memory) Used() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return 0
	}
	return m.cache.Size()
}

// Resize implements budget.Cache. Pebble subtracts memtables from the cache's capacity. They have a share of their own,
// so Resize adds their size back.
func (m *Memory) Resize(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	reserve := max(m.cache.MaxSize()-bytes-m.mu.allotted, 0)
	if m.mu.closed || reserve == m.mu.reserved {
		return
	}
	m.mu.release()
	m.mu.reserved, m.mu.release = reserve, m.cache.Reserve(int(reserve))
}

// MinMemtable returns the smallest memtable size that an index gets.
func (m *Memory) MinMemtable() int64 { return min(max(m.tables.Limit()/256, minMemtable), maxMemtable) }

// TakeMemtable returns the size of the memtables of an index that is opened, and a function that releases them. Pebble
// cannot change the size later, so each index gets ninths/9 of what the others left. An index keeps two memtables: one
// that it fills, and one that it flushes or will use again.
func (m *Memory) TakeMemtable(ninths int64) (size int64, release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	size = min(max((m.tables.Limit()-m.tables.Used())*ninths/9, m.MinMemtable()), maxMemtable)
	part := m.tables.Join(nil)
	part.Set(2 * size)
	m.mu.allotted += 2 * size
	return size, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.allotted -= part.Used()
		part.Leave()
	}
}
