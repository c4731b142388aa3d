package failover

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
)

// forgetAfter is how long a learned address is kept once the cluster has stopped reporting it.
const forgetAfter = 10 * time.Minute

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

	missing map[Address]time.Time // missing has the time since when each learned address has not been reported.
}

// NewMemory returns a memory that begins with what is known, which may be nothing.
func NewMemory(known Cluster) *Memory { return &Memory{cluster: known} }

// Cluster returns what is known, and when a server last reported it. The caller must not change the list.
func (m *Memory) Cluster() (Cluster, time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cluster, m.learned
}

// learn keeps the old addresses behind the new ones for a while, because a cluster reports neither servers that are
// down nor revoked ones. It always keeps origin, which has made the report.
func (m *Memory) learn(origin Address, id string, servers []Address) {
	if !m.adopt(id) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var kept []Address
	missing := map[Address]time.Time{}
	for _, a := range m.cluster.Servers {
		since := cmp.Or(m.missing[a], time.Now())
		if a == origin || slices.Contains(servers, a) {
			kept = append(kept, a)
		} else if time.Since(since) < forgetAfter {
			kept, missing[a] = append(kept, a), since
		}
	}
	servers, m.missing = union(servers, kept), missing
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
	m.failed = a
	if m.current == a {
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
