package failover

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
)

// Cluster is what a client has learned about its cluster. It can be passed to another process.
type Cluster struct {
	ID      string    `json:"id,omitempty"`
	Servers []Address `json:"servers,omitempty"`
}

// Memory holds what transports learn, so that one with a new credential can continue where the last one was.
type Memory struct {
	mu       sync.Mutex // mu guards all fields.
	cluster  Cluster
	learned  time.Time
	current  Address
	chosenAt time.Time // chosenAt is when current last answered a probe.
	failed   Address   // failed is probed last.
}

// NewMemory returns a memory that begins with what is known, which may be nothing.
func NewMemory(known Cluster) *Memory { return &Memory{cluster: known} }

// Cluster returns what is known, and when a server last reported it. The caller must not change the list.
func (m *Memory) Cluster() (Cluster, time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cluster, m.learned
}

// learn keeps the old addresses behind the new ones, because a cluster does not report servers that are down.
func (m *Memory) learn(id string, servers []Address) {
	if !m.adopt(id) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	servers = union(servers, m.cluster.Servers)
	m.cluster.Servers, m.learned = servers[:min(len(servers), maxAddresses)], time.Now()
}

// adopt reports whether id is the cluster's. The first ID becomes that.
func (m *Memory) adopt(id string) bool {
	id = strings.ReplaceAll(id, "-", "") // Curve's calls write it with dashes.
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cluster.ID = cmp.Or(m.cluster.ID, id)
	return m.cluster.ID == id
}

// inOrder returns all addresses, the current one first.
func (m *Memory) inOrder(given []Address) []Address {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := union(given, m.cluster.Servers)
	rank := map[Address]int{m.current: -1, m.failed: 1}
	slices.SortStableFunc(list, func(a, b Address) int { return rank[a] - rank[b] })
	return list
}

func (m *Memory) choose(a Address) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current, m.chosenAt = a, time.Now()
	if m.failed == a {
		m.failed = Address{}
	}
}

// fresh reports whether a can be used without another probe.
func (m *Memory) fresh(a Address) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current == a && time.Since(m.chosenAt) < freshFor
}

func (m *Memory) demote(a Address) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed = a; m.current == a {
		m.current = Address{}
	}
}

func union(first, second []Address) (list []Address) {
	for _, a := range slices.Concat(first, second) {
		if !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	return list
}

func without(list []Address, a Address) []Address {
	return slices.DeleteFunc(slices.Clone(list), func(b Address) bool { return a == b })
}
