package db

import (
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Memory is what the databases of a process may use together. Its methods may be called
// concurrently.
type Memory struct {
	index   *pebblefs.Memory
	known   int64        // bytes to know which keys are there
	records int64        // bytes for records that are in use
	shelves int64        // bytes for those that were
	lent    atomic.Int64 // more bytes for them, while nothing else needs these
	shelved atomic.Int64 // bytes that they have
	users   atomic.Int64
	open    sync.Map // the users, *DB as keys

	commands *budget.Share // The running units claim their memory here (limit.go).

	imports *budget.Share // for the records that bulk loads sort
}

// NewMemory returns a share of memory: for blocks of tables, for records, and for
// what is not in tables yet. Blocks have the most: each read of a large database needs
// those that tell where keys are.
func NewMemory(bytes int64) *Memory {
	index := pebblefs.NewMemory(budget.NewCacheShare(budget.DatabaseIndex, bytes/2), budget.NewShare(budget.Memtables, bytes*3/8))
	return &Memory{index: index, records: bytes / 24, shelves: bytes / 4, known: bytes * 3 / 16,
		imports: budget.NewCacheShare(budget.Imports, bytes/4), commands: budget.NewShare(budget.Commands, 1<<30)}
}

// MemoryFrom returns memory that draws on the shares of a pool. Shelves have only what is lent.
func MemoryFrom(p *budget.Pool) *Memory {
	records := p.Share(budget.Records)
	m := &Memory{index: pebblefs.NewMemory(p.Share(budget.DatabaseIndex), p.Share(budget.Memtables)),
		records: records.Ceiling() / 32, known: records.Ceiling() / 7, imports: p.Share(budget.Imports), commands: p.Share(budget.Commands)}
	records.SetCache(shelves{m})
	return m
}

// shelves is the shelves of all databases as one cache.
type shelves struct{ m *Memory }

func (s shelves) Used() int64        { return s.m.Borrowed() }
func (s shelves) Resize(bytes int64) { s.m.Lend(bytes) }

// Close gives the memory back when the last database is closed too.
func (m *Memory) Close() { m.index.Close() }

// Lend lets the databases keep so many bytes of records beyond their own memory, until the next
// call. What is too much they forget: at once, or with the next call if they are in a long turn.
// It is to be called every few seconds, for idle databases give way to busy ones only then.
func (m *Memory) Lend(bytes int64) {
	m.lent.Store(max(bytes, 0))
	for db := range m.open.Range {
		if m.Borrowed() <= m.lent.Load() {
			return
		}
		if tx := db.(*DB).TryEnter(); tx != nil {
			tx.shelf.trim(0)
			tx.Leave()
		}
	}
}

// Borrowed returns how many bytes the databases have beyond their own memory.
func (m *Memory) Borrowed() int64 { return max(m.shelved.Load()-m.shelves, 0) }

func (m *Memory) join(db *DB) {
	m.users.Add(1)
	m.open.Store(db, nil)
}

func (m *Memory) leave(db *DB) {
	m.users.Add(-1)
	m.open.Delete(db)
}

// share returns how many bytes of records in use a database may have.
func (m *Memory) share() int { return int(max(m.records/max(m.users.Load(), 1), 64<<10)) }

// shelfFits reports whether a shelf that has so many bytes may have more: what is free, and an
// equal part in any case.
func (m *Memory) shelfFits(has, more int64) bool {
	all := m.shelves + m.lent.Load()
	return m.shelved.Load()+more <= all || has+more <= all/max(m.users.Load(), 1)
}

// knownLimit is how many bytes a database may use to know what is there. They are worth
// more than those of a shelf: Pebble reads a block of its largest level to find that
// something is missing.
func (m *Memory) knownLimit() int64 { return m.known / max(m.users.Load(), 1) }
