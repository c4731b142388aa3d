package kv

import (
	"maps"
	"slices"
	"time"
)

// clone returns a store as a snapshot of this one's disk would start: with the same keys and revisions, no history, and leases
// that start over.
func (m *Memory) clone() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := NewMemory(m.opts)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.rev, c.mu.compacted, c.mu.lastLease = m.mu.rev, m.mu.rev, m.mu.lastLease
	c.mu.keys, c.mu.fresh, c.mu.vals = slices.Clone(m.mu.keys), slices.Clone(m.mu.fresh), maps.Clone(m.mu.vals)
	for id, l := range m.mu.leases {
		c.mu.leases[id] = &memoryLease{ttl: l.ttl, ends: time.Now().Add(l.ttl), keys: maps.Clone(l.keys), timer: time.AfterFunc(l.ttl, func() { c.expire(id) })}
	}
	return c
}

// Snapshot returns a function that starts a new store from this one as it is now. Its leases do not expire meanwhile.
func (m *Memory) Snapshot() (start func() *Memory) {
	frozen := m.clone()
	frozen.mu.Lock()
	defer frozen.mu.Unlock()
	for _, l := range frozen.mu.leases {
		l.timer.Stop()
	}
	return frozen.clone
}
