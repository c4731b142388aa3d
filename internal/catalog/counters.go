package catalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A node's disk and the catalog keep the same counter, which the node's server advances after the node has written.
// Whichever has the lower value has gone back in time. docs/internals/reverts.md explains what follows.

// Counter is the catalog's side of a node's counter. It is zero for a node whose server has never kept one.
type Counter struct {
	Value uint64    `json:"value"`
	At    time.Time `json:"at"`
	// Wrote says that the node had written since the advance before.
	Wrote bool `json:"wrote,omitempty"`
	// Reverted says that the disk is an earlier copy of itself, and may still lack replicas.
	Reverted bool `json:"reverted,omitempty"`
	// Complete is the last generation of the catalog in which the node was found to have all its replicas.
	Complete int64 `json:"complete,omitempty"`
	Rev      int64 `json:"-"`
}

// CounterEvery returns the shortest time between two advances of a node's counter. Every server hears of each one.
func (s *State) CounterEvery() time.Duration { return reportEvery(len(s.Nodes)) }

func counterKey(id atoll.NodeID) string { return counterPrefix + hex8(uint32(id)) }

func decodeCounter(kv KeyValue) (counter Counter, err error) {
	if kv.Mod != 0 {
		err = decode(kv, &counter)
	}
	counter.Rev = kv.Mod
	return counter, err
}

// CounterReading is a node's counter with what decides its meaning, all read at one revision.
type CounterReading struct {
	Counter
	Generation int64
	Restored   *Restored
}

// ReadCounter reads a node's counter from the store, since State may be late or come from before a revert.
func (c *NodeRecords) ReadCounter(ctx context.Context, id atoll.NodeID) (r CounterReading, err error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, counterKey(id), keyGeneration, keyRestored)
	if err == nil {
		r.Counter, err = decodeCounter(got[0])
	}
	if err == nil && got[1].Mod != 0 {
		err = cmp.Or(decode(got[1], &r.Generation), c.awaitGeneration(ctx, got[1]))
	}
	if err == nil && got[2].Mod != 0 {
		err = decode(got[2], &r.Restored)
	}
	if err != nil {
		return CounterReading{}, fmt.Errorf("read the counter of node %v: %w", id, err)
	}
	return r, nil
}

// PutCounter replaces the counter of a node that the session serves, and returns it with its new revision.
// It returns ErrConflict if the counter has changed since it was read, or if the node is served elsewhere.
func (c *NodeRecords) PutCounter(ctx context.Context, s *Session, id atoll.NodeID, counter Counter) (Counter, error) {
	s.mu.Lock()
	registered, serves := s.mu.serves[id]
	s.mu.Unlock()
	if !serves {
		return Counter{}, fmt.Errorf("write the counter of node %v, which this session does not serve: %w", id, atoll.ErrFenced)
	}
	ctx, done := bound(ctx)
	defer done()
	counter.At = now()
	res, err := c.putStateAt(ctx, counterKey(id), counter.Rev, counter, Cmp{Key: serveKey(id), Rev: registered})
	if err != nil {
		return Counter{}, fmt.Errorf("write the counter of node %v: %w", id, err)
	}
	counter.Rev = res.Rev
	return counter, nil
}

// MarkCurrent records that a node no longer counts as reverted. Unless complete is 0, the node had all its replicas in that generation.
func (c *NodeRecords) MarkCurrent(ctx context.Context, id atoll.NodeID, complete int64) error {
	_, err := c.changeRecord(ctx, counterKey(id), nil, func(counter *Counter, _ bool) (bool, error) {
		before := *counter
		counter.Reverted, counter.Complete = false, max(counter.Complete, complete)
		return *counter != before, nil
	})
	return wrapf(err, "record that node %v is current", id)
}

// CounterIsDue reports whether any node has come or gone since a node's counter last advanced. The node's server then
// advances it, which proves that the catalog was not behind that disk at the time.
func (s *State) CounterIsDue(id atoll.NodeID) bool { return s.firstNodeChangeSince(id) != 0 }

// WrittenSince reports whether any node has written since one node's counter last advanced.
func (s *State) WrittenSince(id atoll.NodeID) bool {
	for _, n := range s.Nodes {
		if n.Counter.Wrote && n.Counter.Rev > s.Nodes[id].Counter.Rev {
			return true
		}
	}
	return false
}

// firstNodeChangeSince returns the earliest revision of a node's record that is later than one node's counter, or 0.
func (s *State) firstNodeChangeSince(id atoll.NodeID) (first int64) {
	for _, n := range s.Nodes {
		if n.Rev > s.Nodes[id].Counter.Rev && (first == 0 || n.Rev < first) {
			first = n.Rev
		}
	}
	return first
}
