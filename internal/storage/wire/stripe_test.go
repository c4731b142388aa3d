package wire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

const testStripes = 4

// tappedConn counts the bytes of a dialed connection, and can stall or damage them.
type tappedConn struct {
	net.Conn
	bytes   atomic.Int64
	lag     atomic.Int64 // Each read and write is delayed for this duration.
	damages atomic.Bool
	closed  chan struct{}
	once    sync.Once
}

func (c *tappedConn) pass(p []byte) {
	select {
	case <-time.After(time.Duration(c.lag.Load())):
	case <-c.closed:
	}
	if c.damages.Load() && len(p) > atoll.BlockSize {
		p[len(p)/2]++
	}
	c.bytes.Add(int64(len(p)))
}

func (c *tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.pass(p[:n])
	return n, err
}

func (c *tappedConn) Write(p []byte) (int, error) {
	p = bytes.Clone(p)
	c.pass(p)
	return c.Conn.Write(p)
}

func (c *tappedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// stripedRig has a client whose connections are tapped. The first that it dials is no stripe.
type stripedRig struct {
	*rig
	host.Net
	client *Client
	end    atoll.BlockNo

	mu    sync.Mutex
	conns []*tappedConn
}

func (r *stripedRig) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(time.Microsecond) // The server has then finished the last handshake.
	c, err := r.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns = append(r.conns, &tappedConn{Conn: c, closed: make(chan struct{})})
	return r.conns[len(r.conns)-1], nil
}

// dialed waits for dials that are under way, and returns all connections.
func (r *stripedRig) dialed() []*tappedConn {
	time.Sleep(time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conns
}

func newStripedRig(t *testing.T, clientStripes int, change func(*ServerOptions)) *stripedRig {
	r := &stripedRig{rig: newRig(t, "pipe", func(o *ServerOptions) {
		o.Stripes = testStripes
		if change != nil {
			change(o)
		}
	})}
	r.Net = r.net
	peers := NewPeers(PeersOptions{Net: r, Cluster: cluster, Stripes: clientStripes, StripeRate: -1})
	t.Cleanup(func() { peers.Close() })
	r.client = peers.Client(r.addr, 1, uuid(1))
	must(t, r.client.Create(t.Context(), seg1, 1, 1<<20))
	return r
}

// openStripes returns a rig whose stripes are connected.
func openStripes(t *testing.T) *stripedRig {
	r := newStripedRig(t, testStripes, nil)
	must(t, r.append(257))
	r.dialed()
	return r
}

// numbered returns blocks that begin with their numbers, since a pattern alone repeats itself.
func numbered(first, blocks int) []byte {
	p := pattern(0, blocks)
	for i := range blocks {
		le.PutUint32(p[i*atoll.BlockSize:], uint32(first+i))
	}
	return p
}

// append starts batches of so many blocks together, and returns their errors.
func (r *stripedRig) append(sizes ...int) (err error) {
	done := make(chan *Append, len(sizes))
	for _, blocks := range sizes {
		vec := vecOf(numbered(int(r.end), blocks))
		r.client.Append(&Append{Seg: seg1, Epoch: 1, Offset: r.end, Vec: vec, Done: done})
		vec.Release()
		r.end += atoll.BlockNo(blocks)
	}
	for range sizes {
		err = errors.Join(err, (<-done).Err)
	}
	return err
}

func (r *stripedRig) read(ctx context.Context, blocks int) error {
	got := make([]byte, blocks*atoll.BlockSize)
	err := r.client.Read(ctx, seg1, 0, got)
	if err == nil {
		equal(r.t, "a read", got, r.nodes[1].bytes(seg1)[:len(got)])
	}
	return err
}

func TestStripesShareLargePayloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		for name, move := range map[string]func() error{
			"appends": func() error { return r.append(257) },
			"reads":   func() error { return r.read(t.Context(), 256) },
			"repairs": func() error { return r.client.Repair(t.Context(), seg1, 0, numbered(0, 256)) },
		} {
			for _, c := range r.dialed() {
				c.bytes.Store(0)
			}
			for range testStripes {
				must(t, move())
			}
			for i, c := range r.dialed() {
				if got, want := c.bytes.Load()>>16, int64(min(i, 1))<<4; got != want {
					t.Errorf("%s: connection %d has carried %d times 64 KiB, want %d", name, i, got, want)
				}
			}
		}
	})
}

func TestStripesOpenOnDemand(t *testing.T) {
	for _, c := range []struct {
		name                        string
		client, server, limit, want int
	}{
		{"both ends have many cores", 8, 8, 0, 8},
		{"the server has fewer", 8, 3, 0, 3},
		{"the client has two cores", StripesFor(2), 8, 0, 0},
		{"the server has two cores, or is of 0.4.0", 8, StripesFor(2), 0, 0},
		{"the server has enough stripes", 8, 8, 2, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newStripedRig(t, c.client, func(o *ServerOptions) { o.Stripes, o.Conns = c.server, c.limit })
			must(t, r.append(16, 1, 16))
			must(t, r.read(t.Context(), 15))
			if got := len(r.dialed()); got != 1 {
				t.Errorf("%s: %d connections for small payloads", c.name, got)
			}
			for range 3 {
				must(t, r.append(513))
				r.dialed()
			}
			refused := min(c.limit, 1)
			if open, dials := int(r.server.stripes.Load()), len(r.dialed()); open != c.want || dials != 1+c.want+refused {
				t.Errorf("%s: %d stripes after %d dials, want %d", c.name, open, dials, c.want)
			}
			must(t, r.rig.client(1).Create(t.Context(), seg1, 1, 1))
			time.Sleep(2 * idleTicks * tick)
			if open := r.server.stripes.Load(); open != 0 {
				t.Errorf("%s: %d stripes outlive an idle connection", c.name, open)
			}
		})
	}
}

func TestStripesKeepToTheirMemory(t *testing.T) {
	for _, c := range []struct{ client, server, want int64 }{{8, 8, 4}, {4, 8, 2}, {8, 2, 1}, {1, 8, 0}} {
		synctest.Test(t, func(t *testing.T) {
			client, server := budget.NewShare(budget.Stripes, c.client*stripeMemory), budget.NewShare(budget.Stripes, c.server*stripeMemory)
			r := newStripedRig(t, 8, func(o *ServerOptions) { o.Stripes, o.StripeMemory = 8, server })
			peers := NewPeers(PeersOptions{Net: r, Cluster: cluster, Stripes: 8, StripeRate: -1, StripeMemory: client})
			defer peers.Close()
			r.client = peers.Client(r.addr, 1, uuid(1))
			for range 3 {
				must(t, r.append(513))
				r.dialed()
			}
			must(t, r.read(t.Context(), 256))
			if open := r.server.stripes.Load(); open != c.want || client.Used() != open*stripeMemory || server.Used() != client.Used() {
				t.Errorf("%+v: %d stripes are open, for which the client counts %d bytes and the server %d", c, open, client.Used(), server.Used())
			}
			time.Sleep(2 * idleTicks * tick)
			if client.Used() != 0 || server.Used() != 0 {
				t.Errorf("%+v: without stripes, the client counts %d bytes and the server %d", c, client.Used(), server.Used())
			}
		})
	}
}

func TestStripesFollowTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStripedRig(t, testStripes, nil)
		r.client.links[0].o.stripeRate = 4 << 20
		for _, step := range []struct {
			every   time.Duration
			reads   bool
			striped bool
		}{{time.Second / 3, false, false}, {time.Second / 8, false, true}, {time.Second / 3, true, false}, {time.Second / 8, true, true}} {
			for range 6 {
				time.Sleep(step.every)
				r.dialed()[0].bytes.Store(0)
				if step.reads {
					must(t, r.read(t.Context(), 256))
				} else {
					must(t, r.append(257))
				}
			}
			if inline := r.dialed()[0].bytes.Load(); inline < 1<<20 != step.striped {
				t.Errorf("%+v: %d bytes of the last MiB were not on stripes", step, inline)
			}
		}
	})
}

func TestChainsUseStripesAtEachHop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chains := func(next *Client) func(*ServerOptions) {
			return func(o *ServerOptions) { o.Forward = func(atoll.NodeID) (*Client, bool) { return next, true } }
		}
		last := newStripedRig(t, testStripes, chains(nil))
		first := newStripedRig(t, testStripes, chains(last.client))
		const batches, blocks = 3, 256
		for i := range batches {
			for _, c := range append(first.dialed(), last.dialed()...) {
				c.bytes.Store(0)
			}
			vec, done := vecOf(numbered(i*blocks, blocks)), make(chan *Append, 2)
			var hops []Hop
			for _, r := range []*stripedRig{first, last} {
				hops = append(hops, Hop{r.client, &Append{Seg: seg1, Epoch: 1, Offset: atoll.BlockNo(i * blocks), Vec: vec, Done: done}})
			}
			AppendChain(hops, 32, func(int, Passage) {})
			vec.Release()
			must(t, errors.Join((<-done).Err, (<-done).Err))
		}
		for hop, r := range []*stripedRig{first, last} {
			equal(t, "the last batch", r.nodes[1].bytes(seg1)[(batches-1)*blocks*atoll.BlockSize:], numbered((batches-1)*blocks, blocks))
			conns := r.dialed()
			for i, c := range conns[len(conns)-testStripes:] {
				if got := c.bytes.Load() >> 10; got != 4*blocks/testStripes {
					t.Errorf("stripe %d of hop %d has carried %d KiB", i, hop, got)
				}
			}
		}
	})
}

// The node refuses a batch that comes out of order.
func TestStripesKeepOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		r.dialed()[2].lag.Store(int64(20 * time.Millisecond))
		want, sizes := r.nodes[1].bytes(seg1), []int{513, 1, 17, 66, 2, 300, 65, 1}
		for _, blocks := range sizes {
			want = append(want, numbered(len(want)/atoll.BlockSize, blocks)...)
		}
		must(t, r.append(sizes...))
		equal(t, "the segment", r.nodes[1].bytes(seg1), want)

		_, err := r.client.Fence(t.Context(), seg1, 2)
		must(t, err)
		if err := r.append(257); !errors.Is(err, atoll.ErrFenced) {
			t.Errorf("behind a fence: %v", err)
		}
		r.client.incarnation = uuid(9)
		if err := r.append(257); !errors.Is(err, atoll.ErrIdentity) {
			t.Errorf("to another disk: %v", err)
		}
		r.client.incarnation = uuid(1)
		must(t, r.read(t.Context(), 500))
	})
}

func TestOneBadStripeEndsItsConnection(t *testing.T) {
	faults := map[string]func(*tappedConn){
		"stalls":  func(c *tappedConn) { c.lag.Store(int64(time.Hour)) },
		"breaks":  func(c *tappedConn) { c.Conn.SetDeadline(time.Unix(1, 0)) },
		"damages": func(c *tappedConn) { c.damages.Store(true) },
	}
	for name, fault := range faults {
		for _, writes := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				r := openStripes(t)
				var all sync.WaitGroup
				var interrupted atomic.Int32
				began := time.Now()
				fault(r.dialed()[2])
				for range testStripes {
					all.Go(func() {
						var err error
						if writes {
							err = r.client.Repair(t.Context(), seg1, 0, numbered(0, 256))
						} else {
							err = r.read(t.Context(), 256)
						}
						if errors.Is(err, ErrInterrupted) {
							interrupted.Add(1)
						} else if err != nil {
							t.Errorf("a stripe %s: %v", name, err)
						}
					})
				}
				all.Wait()
				unnoticed := interrupted.Load() == 0 && len(r.dialed()) == 1+testStripes
				if took := time.Since(began); unnoticed || took > (silentTicks+4)*tick {
					t.Errorf("a stripe %s: %d requests were interrupted within %v", name, interrupted.Load(), took)
				}
				synctest.Wait()
				must(t, r.read(t.Context(), 256))
				equal(t, "the segment", r.nodes[1].bytes(seg1), numbered(0, 257))
			})
		}
	}
}

// slowLog lets all other goroutines run at each line.
type slowLog struct{}

func (slowLog) Write(p []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return len(p), nil
}

func TestClosedStripesDoNotHideTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		synctest.Wait()
		r.client.links[0].o.log = slog.New(slog.NewTextHandler(slowLog{}, &slog.HandlerOptions{Level: slog.LevelDebug}))
		node, hold := r.nodes[1], make(chan struct{})
		defer close(hold)
		node.mu.Lock()
		node.hold = hold
		node.mu.Unlock()
		waiting := make(chan error)
		go func() { waiting <- r.read(t.Context(), 1) }()
		synctest.Wait()
		node.mu.Lock()
		node.hold = nil
		node.mu.Unlock()
		r.dialed()[0].damages.Store(true)
		for _, err := range []error{r.read(t.Context(), 15), <-waiting} {
			if !errors.Is(err, ErrInterrupted) || !strings.Contains(err.Error(), "checksum") {
				t.Errorf("after a damaged answer: %v", err)
			}
		}
	})
}

// While one piece is missing, the server takes one from each other stripe and no more.
func TestStripesReadOnePieceAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		conns := r.dialed()
		conns[1].lag.Store(int64(time.Second))
		var appends sync.WaitGroup
		defer appends.Wait()
		appends.Go(func() { r.append(513, 513, 513, 513) })
		time.Sleep(time.Second / 2)
		for i, c := range conns[2:] {
			if pieces := c.bytes.Load() / (pieceFactor * defaultStripeBytes); pieces != 1 {
				t.Errorf("stripe %d has sent %d pieces", i+1, pieces)
			}
		}
	})
}

// L4, L7: a stripe that moves keeps its connection alive, and nobody has to wait for it.
func TestSlowStripes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		for _, c := range r.dialed()[1:] {
			c.lag.Store(int64(900 * time.Millisecond))
		}
		must(t, r.append(513, 513))
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		began := time.Now()
		if err := r.read(ctx, 256); !errors.Is(err, atoll.ErrTimeout) || time.Since(began) > time.Millisecond {
			t.Errorf("a read that was given up has ended after %v: %v", time.Since(began), err)
		}
		must(t, r.read(t.Context(), 255))
		if got := len(r.dialed()); got != 1+testStripes {
			t.Errorf("%d connections were dialed", got)
		}
	})
}

func TestClosingServerAnswersOnStripes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStripes(t)
		node, hold := r.nodes[1], make(chan struct{})
		node.mu.Lock()
		node.hold = hold
		node.mu.Unlock()
		for _, c := range r.dialed()[1:] {
			c.lag.Store(int64(time.Millisecond))
		}
		var all sync.WaitGroup
		defer all.Wait()
		all.Go(func() {
			if err := r.read(t.Context(), 256); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		all.Go(func() { r.server.Close() })
		synctest.Wait()
		close(hold)
	})
}

func TestStripesOutOfPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "pipe", func(o *ServerOptions) { o.Stripes = 1 })
		greet := func(name byte, stripe int) (net.Conn, error) {
			c, err := r.net.Dial(t.Context(), r.addr)
			must(t, err)
			t.Cleanup(func() { c.Close() })
			client := newConn(newLink(linkOptions{cluster: cluster}))
			client.name = uuid(name)
			_, err = client.greet(c, newFrameReader(c), stripe)
			return c, err
		}
		q := request{node: 1, incarnation: uuid(1), seg: seg1}
		body := make([]byte, q.size())
		q.encode(body)
		for name, c := range map[string]struct {
			stripes stripeMask
			piece   []byte
		}{
			"a stripe that is not connected": {2, nil},
			"another request's piece":        {1, frameOf(header{method: mRepair, id: 8}, nil, pattern(1, 2))},
			"a short piece":                  {1, frameOf(header{method: mRepair, id: 7}, nil, pattern(1, 1))},
			"an empty piece":                 {1, frameOf(header{method: mRepair, id: 7}, nil, nil)},
		} {
			owner, err := greet(1, 0)
			must(t, err)
			for _, stranger := range [][2]int{{2, 1}, {1, 2}, {1, 255}} {
				if _, err := greet(byte(stranger[0]), stranger[1]); !errors.Is(err, atoll.ErrNotExist) {
					t.Errorf("stripe %d of connection %d: %v", stranger[1], stranger[0], err)
				}
			}
			stripe, err := greet(1, 1)
			must(t, err)
			if c.piece != nil {
				sendFrame(t, stripe, c.piece)
			}
			sendFrame(t, owner, frameOf(header{method: mRepair, id: 7, stripes: c.stripes}, body, pattern(1, 2))[:headerSize+len(body)])
			owner.SetReadDeadline(time.Now().Add(time.Second))
			if n, err := owner.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("after %s, the connection gives %d bytes: %v", name, n, err)
			}
			synctest.Wait()
		}
	})
}
