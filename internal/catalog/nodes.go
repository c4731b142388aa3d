package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// RegisterNode says that the session's process serves a disk. The disk is known
// by its UUID; at the first time it gets a number, unless it says that it has one. Process, Addr, Host and Rack
// of the record follow what is given; State and Created stay. The node is up
// while the session lives.
//
// ErrIdentity if the record shows another incarnation (the disk was emptied, or
// is an old copy) or the node was removed, and both ErrIdentity and ErrBusy
// while another live process serves it: after a crash, its lease has to end
// first.
func (c *NodeRecords) RegisterNode(ctx context.Context, s *Session, n Node) (Node, error) {
	if n.Disk.IsZero() || n.Incarnation.IsZero() {
		return Node{}, fmt.Errorf("register node without disk or incarnation: %w", atoll.ErrInvalid)
	}
	ctx, done := bound(ctx)
	defer done()
	out, err := retryRacesFor(func() (Node, error) {
		got, err := c.read(ctx, diskKey(n.Disk))
		switch {
		case err != nil:
			return Node{}, err
		case got[0].Mod == 0:
			return c.newNode(ctx, s, n)
		}
		return c.oldNode(ctx, s, n, got[0])
	})
	return out, wrapf(err, "register disk %v", n.Disk)
}

// newNode gives a disk its number; errRaced if another was faster.
func (c *NodeRecords) newNode(ctx context.Context, s *Session, n Node) (Node, error) {
	var last uint32
	rev, err := c.readOptional(ctx, keyLastNode, &last)
	if err != nil {
		return Node{}, err
	}
	// A disk that has a number from before a backup that knows nothing of it keeps it.
	if n.ID == 0 {
		n.ID = atoll.NodeID(last + 1)
	}
	awaited, err := c.awaitedRev(ctx, n.ID)
	if err != nil {
		return Node{}, err
	}
	last = max(last, uint32(n.ID))
	n.Process, n.Rev = s.ID(), 0
	if n.State == "" {
		n.State = NodeActive
	}
	if n.Created.IsZero() {
		n.Created = now()
	}
	w := c.mark()
	return c.register(ctx, s, n, w, Txn{
		If: []Cmp{{Key: keyLastNode, Rev: rev}, {Key: diskKey(n.Disk)}, {Key: nodeKey(n.ID), Rev: awaited}, s.alive()},
		Then: append(s.serve(w, n),
			Op{Key: keyLastNode, Value: encode(w, last)},
			Op{Key: diskKey(n.Disk), Value: encode(w, n.ID)}),
		Read: []string{nodeKey(n.ID), processKey(s.ID())},
	})
}

// oldNode registers a disk that has a number; errRaced if the record changed
// meanwhile.
func (c *NodeRecords) oldNode(ctx context.Context, s *Session, n Node, disk KeyValue) (Node, error) {
	var id atoll.NodeID
	if err := decode(disk, &id); err != nil {
		return Node{}, err
	}
	got, err := c.read(ctx, nodeKey(id), serveKey(id))
	if err != nil {
		return Node{}, err
	}
	have, err := decodeNode(got[0])
	if err != nil {
		return Node{}, err
	}
	if err := c.mayServe(s, n, have, got[1]); err != nil {
		return Node{}, err
	}
	have.Process, have.Member, have.Addr, have.Host, have.Rack, have.Report = s.ID(), n.Member, n.Addr, n.Host, n.Rack, n.Report
	have.Path, have.Detected = n.Path, n.Detected
	w := c.mark()
	return c.register(ctx, s, have, w, Txn{
		If: []Cmp{{Key: nodeKey(id), Rev: got[0].Mod}, {Key: serveKey(id), Rev: got[1].Mod},
			{Key: diskKey(n.Disk), Rev: disk.Mod}, s.alive()},
		Then: s.serve(w, have),
		Read: []string{nodeKey(id), processKey(s.ID())},
	})
}

// mayServe checks a disk against its record.
func (c *NodeRecords) mayServe(s *Session, n, have Node, serve KeyValue) error {
	if have.Incarnation != n.Incarnation {
		return fmt.Errorf("node %v has incarnation %v, the disk has %v: %w",
			have.ID, have.Incarnation, n.Incarnation, atoll.ErrIdentity)
	}
	if have.State == NodeRemoved {
		return fmt.Errorf("node %v was removed from the cluster: %w", have.ID, atoll.ErrIdentity)
	}
	if serve.Mod == 0 {
		return nil
	}
	var by served
	if err := decode(serve, &by); err != nil {
		return err
	}
	if by.Process != s.ID() {
		return fmt.Errorf("node %v is served by process %v at %s: %w: %w",
			have.ID, by.Process, have.Addr, atoll.ErrIdentity, atoll.ErrBusy)
	}
	return nil
}

// serve lists the writes that say that the session serves a node.
func (s *Session) serve(w string, n Node) []Op {
	report := n.Report
	n.Up, n.Report = false, NodeReport{}
	ops := []Op{
		{Key: nodeKey(n.ID), Value: encode(w, n)},
		{Key: serveKey(n.ID), Value: encode(w, served{s.ID()}), Lease: s.lease},
	}
	if !report.At.IsZero() {
		ops = append(ops, Op{Key: reportKey(n.ID), Value: encode(w, report), Lease: s.lease})
	}
	return ops
}

// register does a transaction whose second Read is the session's record, and notes that the session serves the node.
func (c *NodeRecords) register(ctx context.Context, s *Session, n Node, w string, t Txn) (Node, error) {
	res, err := c.apply(ctx, w, t)
	if err == errRaced && res.Got[1].Mod == 0 {
		err = s.gone()
	}
	if err != nil {
		return Node{}, err
	}
	s.mu.Lock()
	s.mu.serves[n.ID] = res.Rev
	delete(s.mu.reports, n.ID)
	s.mu.Unlock()
	c.await(ctx, res.Rev)
	n.Up, n.Rev = true, res.Rev
	return n, nil
}

// ReportNode publishes what a node says of itself, for as long as the session
// lives. Reports that differ little from the last one are written every few
// seconds only, for every process of the cluster hears of each, and those of an idle
// node rarely. ErrFenced when the session has ended or does not serve the node.
func (c *NodeRecords) ReportNode(ctx context.Context, s *Session, id atoll.NodeID, r NodeReport) error {
	if r.At.IsZero() {
		r.At = now()
	}
	s.mu.Lock()
	rev, serves := s.mu.serves[id]
	last, known := s.mu.reports[id]
	s.mu.Unlock()
	if !serves {
		return fmt.Errorf("report node %v that this session does not serve: %w", id, atoll.ErrFenced)
	}
	next, due := last.next(r, c.State())
	if known && !due {
		return nil
	}
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	_, ok, err := c.commit(ctx, w, Txn{
		If:   []Cmp{{Key: serveKey(id), Rev: rev}},
		Then: []Op{{Key: reportKey(id), Value: encode(w, r), Lease: s.lease}},
		Read: []string{reportKey(id)},
	})
	if err == nil && !ok {
		err = s.gone()
	}
	if err != nil {
		s.forgetReports() // The report may have been written.
		return fmt.Errorf("report node %v: %w", id, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.reports[id] = next
	return nil
}

// WithdrawNode says that the session's process no longer serves a node: it
// counts as down at once. Registering it again brings it back. After an error it
// may be called again.
func (c *NodeRecords) WithdrawNode(ctx context.Context, s *Session, id atoll.NodeID) error {
	s.mu.Lock()
	rev, serves := s.mu.serves[id]
	s.mu.Unlock()
	if !serves {
		return nil
	}
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	// A registration by someone else meanwhile is left alone.
	res, _, err := c.commit(ctx, w, Txn{
		If:   []Cmp{{Key: serveKey(id), Rev: rev}},
		Then: []Op{{Key: serveKey(id), Delete: true}, {Key: reportKey(id), Delete: true}},
	})
	if err != nil {
		return fmt.Errorf("withdraw node %v: %w", id, err)
	}
	s.mu.Lock()
	if s.mu.serves[id] == rev {
		delete(s.mu.serves, id)
		delete(s.mu.reports, id)
	}
	s.mu.Unlock()
	c.await(ctx, res.Rev)
	return nil
}

// reportEvery is the time after which a node reports although little has changed.
// Every process hears every report, so that in a large cluster each node reports less
// often, and all together about forty times a second.
func reportEvery(nodes int) time.Duration {
	return max(5*time.Second, time.Duration(nodes)*time.Second/40)
}

// worthTelling decides whether a report says enough that the last one did not.
func worthTelling(last, r NodeReport, every time.Duration) bool {
	moved := last.Free - r.Free
	return r.At.Sub(last.At) >= every || r.At.Before(last.At) ||
		r.ReadOnly != last.ReadOnly || r.Full != last.Full || r.Silent != last.Silent || r.Errors != last.Errors ||
		r.NoInodes != last.NoInodes || r.PoolFull != last.PoolFull || r.Saturated != last.Saturated || (r.Damage == nil) != (last.Damage == nil) ||
		r.Total != last.Total || (r.Healing == nil) != (last.Healing == nil) || (r.Lack == nil) != (last.Lack == nil) ||
		(r.Stray == 0) != (last.Stray == 0) || max(moved, -moved) > r.Total/100 ||
		r.P99 > 2*last.P99 || 2*r.P99 < last.P99 || layoutOf(r) != layoutOf(last)
}

// layoutOf returns a number that changes when a node has counted the parts of a split, or begins or ends to join a
// copyset. The leader's next plan depends on that.
func layoutOf(r NodeReport) (sum uint64) {
	for _, s := range r.Sets {
		sum += uint64(s.ID) * uint64(s.Splits)
		if s.Joining {
			sum += uint64(s.ID) << 32
		}
	}
	return sum
}

// SetNodeState says what is wanted of a node. ErrNotExist; ErrInvalid for an
// unknown state and for any change of a removed node.
func (c *NodeRecords) SetNodeState(ctx context.Context, id atoll.NodeID, state NodeState) error {
	return c.setNode(ctx, id, state, 0, false)
}

// DrainNode makes a node a draining one. heir is to take its place where that can be; 0 means any node.
// With remove, it sets Node.Remove. A drain that is
// under way keeps its heir unless another is named, and stays one that ends in removal.
// An heir on standby becomes active in the same transaction. The number of active nodes thus never rises, which in
// a small cluster would lead to larger copysets that need both nodes.
func (c *NodeRecords) DrainNode(ctx context.Context, id, heir atoll.NodeID, remove bool) error {
	st := c.State()
	n := st.Nodes[id]
	if heir == 0 && st.Nodes[n.Heir].State == NodeActive {
		heir = n.Heir
	}
	if !st.Standby(heir) {
		return c.setNode(ctx, id, NodeDraining, heir, remove || n.Remove)
	}
	ctx, done := bound(ctx)
	defer done()
	return wrapf(retryRaces(func() error { return c.exchangeNodes(ctx, id, heir, remove) }), "replace node %v by %v", id, heir)
}

// exchangeNodes drains a node and activates its heir. It returns errRaced if a record has changed meanwhile.
func (c *NodeRecords) exchangeNodes(ctx context.Context, id, heir atoll.NodeID, remove bool) error {
	got, err := c.read(ctx, nodeKey(id), nodeKey(heir))
	if err != nil {
		return err
	}
	var nodes [2]Node
	for i, kv := range got {
		if nodes[i], err = decodeNode(kv); err != nil {
			return err
		}
		if nodes[i].State == NodeRemoved {
			return fmt.Errorf("node %v was removed: %w", nodes[i].ID, atoll.ErrInvalid)
		}
	}
	old, next := nodes[0], nodes[1]
	if next.Remove {
		return fmt.Errorf("node %v is due for removal: %w", heir, atoll.ErrConflict)
	}
	old.State, old.Heir, old.Remove = NodeDraining, heir, remove || old.Remove
	next.State, next.Heir = NodeActive, 0
	w := c.mark()
	_, err = c.applyToState(ctx, w, Txn{
		If:   []Cmp{{Key: got[0].Key, Rev: got[0].Mod}, {Key: got[1].Key, Rev: got[1].Mod}},
		Then: []Op{{Key: got[0].Key, Value: encode(w, old)}, {Key: got[1].Key, Value: encode(w, next)}},
		Read: []string{got[0].Key},
	})
	return err
}

// Standby reports whether a node is drained and not due for removal, so that it can replace another.
func (st *State) Standby(id atoll.NodeID) bool {
	if n := st.Nodes[id]; n.State != NodeDraining || n.Remove {
		return false
	}
	for _, set := range st.Copysets {
		if slices.Contains(set.Nodes, id) {
			return false
		}
	}
	return true
}

// RemoveDrained removes a node that is in no copyset, unless its drain was canceled meanwhile.
func (c *NodeRecords) RemoveDrained(ctx context.Context, id atoll.NodeID) error {
	_, err := c.changeRecord(ctx, nodeKey(id), nil, func(n *Node, _ bool) (bool, error) {
		if n.State != NodeDraining || !n.Remove {
			return false, nil
		}
		n.State, n.Heir, n.Remove = NodeRemoved, 0, false
		return true, nil
	})
	return wrapf(err, "remove the drained node %v", id)
}

func (c *NodeRecords) setNode(ctx context.Context, id atoll.NodeID, state NodeState, heir atoll.NodeID, remove bool) error {
	if !slices.Contains([]NodeState{NodeActive, NodeDraining, NodeRemoved}, state) {
		return fmt.Errorf("set state of node %v to %q: %w", id, state, atoll.ErrInvalid)
	}
	_, err := c.changeRecord(ctx, nodeKey(id), nil, func(n *Node, found bool) (bool, error) {
		switch {
		case !found:
			return false, atoll.ErrNotExist
		case n.State == state && n.Heir == heir && n.Remove == remove:
			return false, nil
		case n.State == NodeRemoved:
			return false, fmt.Errorf("it was removed: %w", atoll.ErrInvalid)
		}
		n.State, n.Heir, n.Remove = state, heir, remove
		return true, nil
	})
	return wrapf(err, "set state of node %v", id)
}
