package stream

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// This file decides which batches pass from replica to replica (wire.Chain), so that they cross this server's link once.

const (
	// defaultChainBlocks is the size of the smallest batch that does. It has two parts.
	defaultChainBlocks = 64
	// chainPause is how long chains avoid a link over which a batch has not arrived in time.
	chainPause = 30 * time.Second
	// slowBatches in a row pause a link too. Jitter and busy processors let some batch pass well before that.
	slowBatches = 12
)

// Remote returns the connection to a node of another server, if the catalog lists it as a member.
func (n *Nodes) Remote(id atoll.NodeID) (*wire.Client, bool) {
	client, ok := n.conn(id).(*wire.Client)
	return client, ok
}

// chainOf returns the indexes of the replicas that form a segment's chain, or nil. It has one replica of each other
// host. They follow this host in the cyclic order of names, so that busy primaries have different forwarders.
func (n *Nodes) chainOf(s *writerSeg) (chain []int) {
	if n.self == nil {
		return nil
	}
	st := n.State()
	here := st.Processes[n.self()].Host
	hostOf := func(i int) string { return st.Nodes[s.ids[i]].Host }
	for i, node := range s.nodes {
		_, remote := node.(*wire.Client)
		if remote && hostOf(i) != here && !atoll.Loopback(st.Nodes[s.ids[i]].Addr) {
			chain = append(chain, i)
		}
	}
	slices.SortFunc(chain, func(a, b int) int { return cmp.Compare(hostOf(a), hostOf(b)) })
	chain = slices.CompactFunc(chain, func(a, b int) bool { return hostOf(a) == hostOf(b) })
	if len(chain) < 2 {
		return nil
	}
	first := max(slices.IndexFunc(chain, func(i int) bool { return hostOf(i) > here }), 0)
	return slices.Concat(chain[first:], chain[:first])
}

// chainLink is what this server knows about forwarding from one host to another.
type chainLink struct {
	pausedUntil atomic.Int64 // Chains avoid the link until this time of Nodes.now.
	slow        atomic.Int64 // This many batches in a row have passed slowly.
}

// linkOf returns the link between two nodes' hosts.
func (n *Nodes) linkOf(from, to atoll.NodeID) *chainLink {
	nodes := n.State().Nodes
	link, _ := n.chainLinks.LoadOrStore([2]string{nodes[from].Host, nodes[to].Host}, new(chainLink))
	return link.(*chainLink)
}

// mayForward reports whether nothing is known against one node's server forwarding to another node.
func (n *Nodes) mayForward(from, to atoll.NodeID) bool {
	st := n.State()
	forwarder := st.Processes[st.Nodes[from].Process]
	suspect, _ := n.doubt(from, time.Now(), Ordinary)
	paused := n.now() < time.Duration(n.linkOf(from, to).pausedUntil.Load())
	return !suspect && !paused && forwarder.Reaches(st.Nodes[to].Addr)
}

// notePassage pauses a link that fails to pass a batch in time, or stays slow. Neither node is suspected for it.
func (n *Nodes) notePassage(from, to atoll.NodeID, p wire.Passage) {
	link := n.linkOf(from, to)
	if p == wire.PassedWell {
		link.slow.Store(0)
		return
	}
	if p == wire.PassedSlowly && link.slow.Add(1) < slowBatches {
		return
	}
	now := n.now()
	if time.Duration(link.pausedUntil.Swap(int64(now+chainPause))) <= now {
		n.log.Info("forwarding between replicas paused", "node", from, "to", to, "dur", chainPause)
	}
	if p == wire.NotPassed && n.metrics != nil {
		n.metrics.chainFallbacks.Inc()
	}
}

// startChain starts a flight's appends to the replicas of its segment's chain. It returns nil if they should be sent
// one by one.
func (n *Nodes) startChain(f *flight) *wire.Chain {
	s := f.seg
	if s.chain == nil || f.vec.Size() < n.chainBlocks*atoll.BlockSize {
		return nil
	}
	node := func(hop int) atoll.NodeID { return s.ids[s.chain[hop]] }
	hops := make([]wire.Hop, len(s.chain))
	for hop, i := range s.chain {
		if hop > 0 && !n.mayForward(node(hop-1), node(hop)) {
			return nil
		}
		hops[hop] = wire.Hop{Client: s.nodes[i].(*wire.Client), Append: &f.appends[i]}
	}
	chain := wire.AppendChain(hops, (n.chainBlocks+1)/2, func(hop int, p wire.Passage) { n.notePassage(node(hop-1), node(hop), p) })
	if chain != nil && n.metrics != nil {
		n.metrics.chained.Add(float64(f.vec.Size() - atoll.BlockSize))
	}
	return chain
}

// hop returns a replica's place in the flight's chain, or -1.
func (f *flight) hop(replica int) int {
	if f.chain == nil {
		return -1
	}
	return slices.Index(f.seg.chain, replica)
}

func (v writerView) forwarding(batch uint64, replica int) (time.Duration, bool) {
	for _, f := range v.w.flights {
		if f.pending > 0 && f.batch == batch && f.hop(replica) > 0 {
			return f.chain.Waited(f.hop(replica))
		}
	}
	return 0, false
}
