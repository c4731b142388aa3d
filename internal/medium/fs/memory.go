package fs

import (
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// inodeBytes is about how much memory an inode takes.
const inodeBytes = 768

// Memory is what the file systems of a process, and their versions, may use together. Its methods
// may be called concurrently.
type Memory struct {
	index  *pebblefs.Memory
	dirty  *budget.Share // data that are not in a volume yet
	inodes *budget.Share // Read leases and cached names count here too.
}

// NewMemory returns a share of memory: half for indexes, a third for data on their way, and the
// rest for inodes.
func NewMemory(bytes int64) *Memory {
	return &Memory{index: pebblefs.NewMemory(budget.NewCacheShare(budget.FileIndex, bytes/2), budget.NewShare(budget.Memtables, bytes*3/8)),
		dirty: budget.NewShare(budget.WriteCache, bytes/3), inodes: budget.NewCacheShare(budget.Inodes, bytes/6)}
}

// MemoryFrom returns memory that draws on the shares of a pool.
func MemoryFrom(p *budget.Pool) *Memory {
	return &Memory{index: pebblefs.NewMemory(p.Share(budget.FileIndex), p.Share(budget.Memtables)),
		dirty: p.Share(budget.WriteCache), inodes: p.Share(budget.Inodes)}
}

// Close gives the memory back when the last file system is closed too.
func (m *Memory) Close() { m.index.Close() }

// takeMemory makes the file system one of those that share it.
func (f *FS) takeMemory() {
	m := f.opts.Memory
	f.inodes.held, f.dirty.bytes = m.inodes.Join(nil), m.dirty.Join(nil)
	f.leases.memory, f.nameMemory = m.inodes.Join(nil), m.inodes.Join(nil)
	f.table, f.giveTable = m.index.MinMemtable(), func() {} // for what is read from its log
	if f.opts.ReadOnly {
		f.dirty.bytes.Leave()
		f.leases.memory.Leave()
	} else {
		f.table, f.giveTable = m.index.TakeMemtable(2)
	}
}

// giveMemory is the inverse; nothing runs any more.
func (f *FS) giveMemory() {
	f.inodes.drop()
	f.inodes.held.Leave()
	f.nameMemory.Leave()
	f.leases.memory.Leave()
	f.dirty.bytes.Leave()
	f.giveTable()
}

// trimmer gives back inodes that others need, also when the file system is idle.
func (f *FS) trimmer() {
	for range retry.Every(f.ctx, time.Second) {
		f.index.names.trim()
		f.inodes.trim()
	}
}
