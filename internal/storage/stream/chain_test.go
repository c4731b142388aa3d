package stream

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	linkRate    = 100e6 / 8
	largeBlocks = 255
)

// linkedCluster is a fakeCluster with each node in a server of its own. Server 0 has no node.
type linkedCluster struct {
	*fakeCluster
	net    *hosttest.Net
	views  []*Nodes
	memory [5]*budget.Share
	offers [5]*budget.Share // Each server offers this memory for requests.
	gone   atomic.Int32     // The server of this node refuses requests for it.
	links  [5][5]testLink   // The indexes are the server that dials, and its peer.
}

// testLink counts what is sent, and can delay or damage it.
type testLink struct {
	sent          atomic.Int64
	slow, damages atomic.Bool
	perMiB        atomic.Int64 // Each MiB is delayed for this duration.
	lag           atomic.Int64 // Each write is delayed for this duration.
	readLag       atomic.Int64 // Each read, of at most 64 KiB, is delayed for this duration.
}

type linkedNet struct {
	host.Net
	links *[5]testLink
}

func (n linkedNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, addr)
	return linkedConn{c, &n.links[addr[len("host")]-'0']}, err
}

type linkedConn struct {
	net.Conn
	link *testLink
}

func (c linkedConn) Read(p []byte) (int, error) {
	lag := time.Duration(c.link.readLag.Load())
	if lag == 0 {
		return c.Conn.Read(p)
	}
	arrived := make([]byte, min(len(p), 64<<10))
	n, err := c.Conn.Read(arrived)
	time.Sleep(lag)
	return copy(p, arrived[:n]), err
}

func (c linkedConn) Write(p []byte) (int, error) {
	if c.link.slow.Load() {
		time.Sleep(20 * time.Duration(len(p)) * time.Second / linkRate)
	}
	time.Sleep(time.Duration(c.link.perMiB.Load() * int64(len(p)) >> 20))
	time.Sleep(time.Duration(c.link.lag.Load()))
	if c.link.damages.Load() && len(p) > atoll.BlockSize {
		p = bytes.Clone(p)
		p[len(p)/2]++
	}
	c.link.sent.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// newLinkedCluster has a copyset of nodes 1 to 3, and a spare node. The server numbered old knows no chains.
// The servers allow stripes, which their links are too slow to use.
func newLinkedCluster(t *testing.T, old int) *linkedCluster {
	return linkCluster(t, newFakeCluster(t, 4), old)
}

func linkCluster(t *testing.T, fake *fakeCluster, old int) *linkedCluster {
	c := &linkedCluster{fakeCluster: fake, net: hosttest.NewNet(1)}
	c.net.SetBandwidth(linkRate)
	for id := range c.nodes {
		c.editNode(id, func(rec *catalog.Node) { rec.Addr = rec.Host + ":1" })
	}
	c.state.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2, 3}}
	c.state.Processes = map[atoll.UUID]catalog.Process{}
	for i := range c.links {
		name, self, node := fmt.Sprint("host", i), atoll.UUID{byte(i)}, c.nodes[atoll.NodeID(i)]
		c.state.Processes[self] = catalog.Process{Host: name}
		peers := wire.NewPeers(wire.PeersOptions{Net: linkedNet{c.net.Node(name), &c.links[i]}, Stripes: 3})
		view := NewNodes(NodesOptions{
			Catalog: c, Seed: 1, Self: func() atoll.UUID { return self },
			Dial: func(rec catalog.Node) wire.Node { return peers.Client(rec.Addr, rec.ID, rec.Incarnation) },
		})
		t.Cleanup(func() { view.Close() })
		c.views = append(c.views, view)
		if node == nil {
			continue
		}
		view.AddLocal(node.id, node)
		l, err := c.net.Node(name).Listen(name + ":1")
		if err != nil {
			t.Fatal(err)
		}
		lookup := func(id atoll.NodeID) (wire.Node, atoll.UUID, bool) {
			return c.nodes[id], atoll.UUID{}, int32(id) != c.gone.Load()
		}
		c.memory[i] = budget.New(1 << 30).Share(budget.Forwarding)
		c.offers[i] = budget.NewCacheShare(budget.Replication, 1<<30)
		o := wire.ServerOptions{Listener: l, Lookup: lookup, Memory: c.memory[i], RequestMemory: c.offers[i], Stripes: 3}
		if i != old {
			o.Forward = view.Remote
		}
		server := wire.Serve(o)
		t.Cleanup(func() { server.Close() })
	}
	return c
}

// write appends entries at a server, depth at a time, and returns how long that took. Each must then be on three nodes.
func (c *linkedCluster) write(at, depth int, sizes ...int) time.Duration {
	w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[at], 4096 })
	defer w.Close(c.t.Context())
	began, slots := time.Now(), make(chan struct{}, depth)
	var all sync.WaitGroup
	for i, blocks := range sizes {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			var e Entry
			payload(&e, uint64(i), blocks)
			if err := w.Append(c.t.Context(), &e); err != nil {
				c.t.Error(err)
			} else if c.holders(e.seg, e.first) != 3 {
				c.t.Errorf("entry %d is not on three nodes", i)
			}
		})
		time.Sleep(2 * time.Millisecond) // Each entry becomes a batch.
	}
	all.Wait()
	return time.Since(began)
}

func (c *linkedCluster) holders(seg atoll.SegmentID, block atoll.BlockNo) (count int) {
	for _, n := range c.nodes {
		n.mu.Lock()
		if n.segs[seg] != nil && int64(len(n.segs[seg].data)) > block.Bytes() {
			count++
		}
		n.mu.Unlock()
	}
	return count
}

// expectSent checks the MiB on all links since the last call. A key has the sender's digit and the receiver's.
func (c *linkedCluster) expectSent(want map[string]float64) {
	c.t.Helper()
	for from := range c.links {
		for to := range c.links {
			got, mib := float64(c.links[from][to].sent.Swap(0))/(1<<20), want[fmt.Sprintf("%d%d", from, to)]
			if want != nil && math.Abs(got-mib) > 0.05 {
				c.t.Errorf("server %d has sent %.2f MiB to %d, want %v", from, got, to, mib)
			}
		}
	}
}

// expectSuspect checks that a server has suspected one node and no other, or none if that is 0.
func (c *linkedCluster) expectSuspect(at int, want atoll.NodeID) {
	c.t.Helper()
	view := c.views[at]
	view.mu.RLock()
	defer view.mu.RUnlock()
	for id := range c.nodes {
		if _, ok := view.mu.suspects[id]; ok != (id == want) {
			c.t.Errorf("node %v suspected: %v", id, ok)
		}
	}
}

var fourMiB = []int{largeBlocks, largeBlocks, largeBlocks, largeBlocks}

func TestLargeBatchesCrossEachLinkOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		for _, depth := range []int{1, 4} {
			share := 4 << 20 / c.write(1, depth, fourMiB...).Seconds() / linkRate
			if share < 0.85 {
				t.Errorf("depth %d gets %.2f of the link", depth, share)
			}
			c.expectSent(map[string]float64{"12": 4, "23": 4})
		}
		c.write(0, 4, fourMiB...)
		c.expectSent(map[string]float64{"01": 4, "12": 4, "23": 4})

		c.write(1, 4, largeBlocks, 31, largeBlocks, 31) // The small ones reach node 3 first.
		c.expectSent(map[string]float64{"12": 2.25, "23": 2, "13": 0.25})
		c.expectSuspect(1, 0)

		var primaries sync.WaitGroup
		for at := 1; at <= 3; at++ {
			primaries.Go(func() { c.write(at, 1, fourMiB...) })
		}
		primaries.Wait()
		c.expectSent(map[string]float64{"12": 8, "23": 8, "31": 8})
	})
}

func TestOldServersGetBatchesDirectly(t *testing.T) {
	for _, old := range []int{2, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := newLinkedCluster(t, old)
			c.write(1, 1, fourMiB...)
			c.expectSent(map[string]float64{"12": 4, "13": 4})
			c.expectSuspect(1, 0)
		})
	}
}

func TestSickLinkBetweenReplicasCostsNone(t *testing.T) {
	faults := map[string]func(c *linkedCluster, from int){
		"cut":     func(c *linkedCluster, from int) { c.net.Cut(fmt.Sprint("host", from), fmt.Sprint("host", from+1)) },
		"reset":   func(c *linkedCluster, from int) { c.net.Reset(fmt.Sprint("host", from), fmt.Sprint("host", from+1)) },
		"slow":    func(c *linkedCluster, from int) { c.links[from][from+1].slow.Store(true) },
		"damaged": func(c *linkedCluster, from int) { c.links[from][from+1].damages.Store(true) },
	}
	for name, fault := range faults {
		for _, from := range []int{1, 2} {
			t.Run(fmt.Sprint(name, from), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newLinkedCluster(t, 0)
					time.AfterFunc(30*time.Millisecond, func() { fault(c, from) })
					took := c.write(0, 4, largeBlocks, 31, 127)
					if took > 2*time.Second {
						t.Errorf("the fallback took %v", took)
					}
					c.expectSuspect(0, 0)

					c.net.HealAll()
					c.links[from][from+1].slow.Store(false)
					c.links[from][from+1].damages.Store(false)
					time.Sleep(chainPause / 2)
					c.expectSent(nil)
					c.write(0, 1, 127)
					c.expectSent(map[string]float64{"01": 0.5, "02": 0.5, "03": 0.5})
					time.Sleep(chainPause / 2)
					c.write(0, 1, 127)
					c.expectSent(map[string]float64{"01": 0.5, "12": 0.5, "23": 0.5})
				})
			})
		}
	}
}

func TestChainBlamesOnlyTheFailedReplica(t *testing.T) {
	faults := map[string]func(c *linkedCluster, id atoll.NodeID){
		"killed":       func(c *linkedCluster, id atoll.NodeID) { c.net.Kill(c.State().Nodes[id].Host) },
		"isolated":     func(c *linkedCluster, id atoll.NodeID) { c.net.Partition(c.State().Nodes[id].Host, "*") },
		"cut from one": func(c *linkedCluster, id atoll.NodeID) { c.net.Partition(c.State().Nodes[id].Host, "host1") },
		"hung disk":    func(c *linkedCluster, id atoll.NodeID) { c.nodes[id].pause() },
		"failed disk":  func(c *linkedCluster, id atoll.NodeID) { c.nodes[id].fail(atoll.ErrIO) },
	}
	for name, fault := range faults {
		for _, id := range []atoll.NodeID{2, 3} {
			t.Run(fmt.Sprint(name, id), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newLinkedCluster(t, 0)
					defer c.nodes[id].resume()
					time.AfterFunc(10*time.Millisecond, func() { fault(c, id) })
					took := c.write(1, 4, 127, 127)
					if took > 2*time.Second {
						t.Errorf("the writes took %v", took)
					}
					c.expectSuspect(1, id)
				})
			})
		}
	}
}

func TestForwardsOnlyToMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		c.editNode(3, func(rec *catalog.Node) { rec.State = catalog.NodeRemoved })
		for _, id := range []atoll.NodeID{1, 2, 3, 9} {
			if _, ok := c.views[1].Remote(id); ok != (id == 2) {
				t.Errorf("forwards to node %v: %v", id, ok)
			}
		}
	})
}

func TestChainToStalledDisksCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := newFakeCluster(t, 8)
		for id := atoll.NodeID(3); id <= 8; id++ {
			fake.editNode(id, func(rec *catalog.Node) { rec.Host = "host3" })
			fake.nodes[id].held, fake.nodes[id].creates = make(chan struct{}), true
			defer fake.nodes[id].resume()
		}
		c := linkCluster(t, fake, 0)
		w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[1], 4096 })
		defer w.Close(t.Context())
		began := time.Now()
		mustAppend(t, w, 1, 127)
		took := time.Since(began)
		if took < DefaultReplicaTimeout || took > DefaultReplicaTimeout+2*time.Second {
			t.Errorf("the write took %v", took)
		}
	})
}

// expectPaused checks whether server 1 has ever paused forwarding from node 2 to node 3.
func (c *linkedCluster) expectPaused(want bool) {
	c.t.Helper()
	paused := c.views[1].linkOf(2, 3).pausedUntil.Load() != 0
	if paused != want {
		c.t.Errorf("forwarding paused: %v", paused)
	}
}

func TestCongestedPrimaryPausesNoChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		c.editNode(4, func(rec *catalog.Node) { rec.State = catalog.NodeRemoved })
		c.links[1][2].perMiB.Store(int64(3500 * time.Millisecond))
		c.write(1, 1, largeBlocks)
		c.expectPaused(false)
	})
}

func TestRefusalPausesNoChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[1], 4096 })
		defer w.Close(t.Context())
		mustAppend(t, w, 1, 1)
		c.gone.Store(3)
		mustAppend(t, w, 2, largeBlocks)
		c.expectPaused(false)
		sent := c.links[1][3].sent.Load()
		if sent > 64<<10 {
			t.Errorf("the node that refused was sent %d bytes", sent)
		}
	})
}

func TestSlowLinkPausesChains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		c.net.SetBandwidth(10 * linkRate)
		c.links[2][3].perMiB.Store(int64(420 * time.Millisecond))
		c.write(1, 1, slices.Repeat([]int{127}, 16)...)
		c.expectSent(map[string]float64{"12": 8, "23": 6, "13": 2})
		c.expectSuspect(1, 0)
	})
}

func TestHealthyLinksKeepChains(t *testing.T) {
	batches := slices.Repeat([]int{63}, 36)
	for name, disturb := range map[string]func(c *linkedCluster){
		"all slow":       func(c *linkedCluster) { c.net.SetBandwidth(linkRate / 5) },
		"jitter":         func(c *linkedCluster) { c.net.SetDelay(0, 60*time.Millisecond) },
		"busy forwarder": func(c *linkedCluster) { c.write(2, 8, slices.Repeat(fourMiB, 6)...) },
		"busy last node": func(c *linkedCluster) { c.write(3, 4, slices.Repeat(fourMiB, 6)...) },
		"a tenth of a full link": func(c *linkedCluster) {
			c.net.SetBandwidth(10 * linkRate)
			c.links[2][3].perMiB.Store(int64(84 * time.Millisecond))
		},
		"spells without a processor": func(c *linkedCluster) {
			for range 8 {
				c.links[2][3].perMiB.Store(int64(600 * time.Millisecond))
				time.Sleep(time.Second)
				c.links[2][3].perMiB.Store(0)
				time.Sleep(150 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newLinkedCluster(t, 0)
				c.editNode(4, func(rec *catalog.Node) { rec.State = catalog.NodeRemoved })
				var other sync.WaitGroup
				other.Go(func() { disturb(c) })
				c.write(1, 1, batches...)
				other.Wait()
				c.expectPaused(false)
			})
		})
	}
}

// Batches wait at the forwarder for about a second, behind those of their own primary or of another.
func TestQueueThatMovesKeepsChains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		c.editNode(4, func(rec *catalog.Node) { rec.State = catalog.NodeRemoved })
		c.net.SetBandwidth(10 * linkRate)
		c.write(0, 16, slices.Repeat(fourMiB, 4)...)
		c.write(1, 1, largeBlocks)
		c.expectSent(nil)

		c.links[2][3].perMiB.Store(int64(150 * time.Millisecond))
		var other sync.WaitGroup
		other.Go(func() { c.write(0, 8, slices.Repeat(fourMiB, 2)...) })
		time.Sleep(100 * time.Millisecond)
		c.write(1, 1, largeBlocks)
		other.Wait()
		c.expectSent(map[string]float64{"01": 8, "12": 9, "23": 9})
		c.expectPaused(false)
	})
}

// The first part waits for a handshake, and then behind all that has filled the forwarder's link meanwhile.
func TestHandshakeOnAFullLinkKeepsChains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		c.editNode(4, func(rec *catalog.Node) { rec.State = catalog.NodeRemoved })
		sink, err := c.net.Node("sink").Listen(":1")
		if err != nil {
			t.Fatal(err)
		}
		defer sink.Close()
		fill := func(mib int) {
			for range mib {
				conn, err := c.net.Node("host2").Dial(t.Context(), "sink:1")
				if err == nil {
					_, err = conn.Write(make([]byte, 1<<20))
				}
				if err != nil {
					t.Error(err)
				}
			}
		}
		w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[1], 4096 })
		defer w.Close(t.Context())
		mustAppend(t, w, 1, 1)
		fill(1)
		time.AfterFunc(50*time.Millisecond, func() { fill(12) })
		mustAppend(t, w, 2, 63)
		c.expectSent(map[string]float64{"12": 0.25, "23": 0.25})
		c.expectPaused(false)
	})
}

func TestChainsWithoutMemoryFanOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		shares := c.memory[1:4]
		for _, share := range shares {
			share.Resize(0)
		}
		var primaries sync.WaitGroup
		for at := 1; at <= 3; at++ { // Each is the forwarder of another.
			primaries.Go(func() {
				took := c.write(at, 1, largeBlocks)
				if took > 400*time.Millisecond {
					t.Errorf("the write at server %d took %v", at, took)
				}
			})
		}
		primaries.Wait()
		c.expectSent(map[string]float64{"12": 1, "13": 1, "21": 1, "23": 1, "31": 1, "32": 1})

		c.memory[1].Resize(1 << 20)
		c.links[0][1].perMiB.Store(int64(time.Millisecond)) // The other requests leave before the parts.
		c.write(0, 1, largeBlocks)
		c.expectSent(map[string]float64{"01": 1, "12": 1, "03": 1})

		c.memory[2].Resize(200 << 10) // The second part comes while the first is being sent.
		c.links[2][3].perMiB.Store(int64(150 * time.Millisecond))
		c.write(1, 1, largeBlocks)
		c.expectSent(map[string]float64{"12": 1, "23": 0.125, "13": 1})

		c.memory[2].Resize(2 << 20)
		c.links[2][3].perMiB.Store(0)
		c.links[1][3].lag.Store(int64(30 * time.Millisecond)) // The last node gets parts before their request.
		c.write(1, 1, 63)
		c.expectSent(map[string]float64{"12": 0.25, "23": 0.25, "13": 0.25})
		c.expectPaused(false)
		for _, share := range shares {
			if share.Used() != 0 {
				t.Errorf("%d bytes are still held", share.Used())
			}
		}
	})
}
