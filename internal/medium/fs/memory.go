package fs

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// memTable is the most bytes of changes that an index collects in memory.
	memTable = 32 << 20
	// inodeBytes is about how much memory an inode takes.
	inodeBytes = 768
)

// Memory is what the file systems of a process, and their versions, may use together. Its methods
// may be called concurrently.
type Memory struct {
	blocks *pebble.Cache // of indexes; it lends the memory of their memtables
	dirty  pool          // bytes of data that are not in a volume yet
	inodes pool          // their number
	least  int64         // bytes of the smallest memtable

	mu     sync.Mutex
	tables int64 // bytes of blocks that are left for memtables
}

// NewMemory returns a share of memory: half for indexes, a third for data on their way, and the
// rest for inodes.
func NewMemory(bytes int64) *Memory {
	m := &Memory{blocks: pebble.NewCache(bytes / 2), tables: bytes / 3, least: min(max(bytes/96, 256<<10), memTable)}
	m.dirty.most, m.inodes.most = bytes/3, bytes/6/inodeBytes
	return m
}

// Close gives the memory back when the last file system is closed too.
func (m *Memory) Close() { m.blocks.Unref() }

// takeTable returns the size of the memtables of an index that is opened, which has two of them:
// these get half of what is left. That cannot change until giveTable takes it back.
func (m *Memory) takeTable() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	size := min(max(m.tables/4, m.least), memTable)
	m.tables -= 2 * size
	return size
}

func (m *Memory) giveTable(size int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tables += 2 * size
}

// takeMemory makes the file system one of those that share it.
func (f *FS) takeMemory() {
	m := f.opts.Memory
	f.inodes.held.join(&m.inodes)
	f.table = m.least // for what is read from its log
	if !f.opts.ReadOnly {
		f.table = m.takeTable()
		f.dirty.bytes.join(&m.dirty)
	}
}

// giveMemory is the inverse; nothing runs any more.
func (f *FS) giveMemory() {
	f.inodes.drop()
	f.inodes.held.leave()
	if !f.opts.ReadOnly {
		f.opts.Memory.giveTable(f.table)
		f.dirty.bytes.leave()
	}
}

// trimmer gives back inodes that others need, also when the file system is idle.
func (f *FS) trimmer() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-f.ctx.Done():
			return
		case <-tick.C:
			f.inodes.trim()
		}
	}
}

// pool is something of which file systems have parts.
type pool struct {
	most        int64
	used, users atomic.Int64
}

// part is what one file system has of a pool.
type part struct {
	pool *pool
	own  atomic.Int64
}

func (p *part) join(to *pool) {
	p.pool = to
	to.users.Add(1)
}

func (p *part) leave() {
	p.pool.used.Add(-p.own.Swap(0))
	p.pool.users.Add(-1)
}

// Add and Load are as of a counter.
func (p *part) Add(n int64) {
	p.own.Add(n)
	p.pool.used.Add(n)
}

func (p *part) Load() int64 { return p.own.Load() }

// most returns how large it may be now: what the others leave, and an equal part in any case.
func (p *part) most() int64 {
	all := p.pool
	return max(all.most-(all.used.Load()-p.own.Load()), all.most/max(all.users.Load(), 1))
}
