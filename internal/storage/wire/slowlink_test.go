package wire

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// slowNet makes connections that send a block in 10 ms.
type slowNet struct{ host.Net }

func (n slowNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, addr)
	return slowConn{c}, err
}

type slowConn struct{ net.Conn }

func (c slowConn) Write(p []byte) (sent int, err error) {
	for sent < len(p) && err == nil {
		var n int
		n, err = c.Conn.Write(p[sent:min(len(p), sent+atoll.BlockSize)])
		sent += n
		time.Sleep(10 * time.Millisecond * time.Duration(n/atoll.BlockSize))
	}
	return sent, err
}

// slowReads is a node whose reads take a second.
type slowReads struct{ *memNode }

func (slowReads) Read(context.Context, atoll.SegmentID, atoll.BlockNo, []byte) error {
	time.Sleep(time.Second)
	return atoll.ErrNotExist
}

// connectSlowly serves a node with one segment at host b, to a client at host a.
func connectSlowly(t *testing.T, n *hosttest.Net) (*Client, *Server) {
	l, err := n.Node("b").Listen("b:1")
	must(t, err)
	node := newMemNode(1)
	s := Serve(ServerOptions{Listener: l, Cluster: cluster, Lookup: func(atoll.NodeID) (Node, atoll.UUID, bool) {
		return slowReads{node}, node.inc, true
	}})
	c := NewClient(ClientOptions{Net: slowNet{n.Node("a")}, Addr: "b:1", Cluster: cluster, Node: 1, Incarnation: node.inc})
	t.Cleanup(func() {
		c.Close()
		s.Close()
	})
	must(t, c.Create(t.Context(), seg1, 1, 1024))
	return c, s
}

// L7: a peer is not silent while it receives a batch that takes 5 s.
func TestSlowLinkIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := connectSlowly(t, hosttest.NewNet(1))
		must(t, appendSync(c, seg1, 1, 0, pattern(1, 500)).Err)
	})
}

func TestDeepReadsLeaveRoomForAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := connectSlowly(t, hosttest.NewNet(1))
		var reads sync.WaitGroup
		defer reads.Wait()
		untouched := make([]byte, 1<<20)
		for range 100 {
			reads.Go(func() {
				if err := c.Read(t.Context(), seg1, 0, untouched); !errors.Is(err, atoll.ErrNotExist) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		must(t, appendSync(c, seg1, 1, 0, pattern(1, 300)).Err)
	})
}

func TestSilenceIsNoRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := hosttest.NewNet(1)
		c, s := connectSlowly(t, n)
		n.Partition("a", "b")
		for _, step := range []string{"the connection", "a dial"} {
			if _, err := c.Ping(t.Context()); !errors.Is(err, ErrInterrupted) {
				t.Errorf("%s is silent: %v", step, err)
			}
		}
		n.HealAll()
		s.Close()
		time.Sleep(backoffMax)
		if _, err := c.Ping(t.Context()); errors.Is(err, ErrInterrupted) || !errors.Is(err, atoll.ErrUnreachable) {
			t.Errorf("a dial is refused: %v", err)
		}
	})
}
