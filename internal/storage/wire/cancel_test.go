package wire

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// stuckSeals is a node whose seals wait until their context ends.
type stuckSeals struct {
	*memNode
	ended chan struct{}
}

func (n stuckSeals) Seal(ctx context.Context, _ atoll.SegmentID, _ atoll.Epoch, _ atoll.BlockNo) error {
	<-ctx.Done()
	close(n.ended)
	return ctx.Err()
}

// withStuckSeal runs a test while a seal waits at a node.
func withStuckSeal(t *testing.T, test func(c *Client, giveUp func(), result <-chan error, ended <-chan struct{})) {
	synctest.Test(t, func(t *testing.T) {
		network, node := newPipeNet(), stuckSeals{newMemNode(1), make(chan struct{})}
		l, _ := network.Listen("x:1")
		s := Serve(ServerOptions{Listener: l, Cluster: cluster, Lookup: func(atoll.NodeID) (Node, atoll.UUID, bool) { return node, node.inc, true }})
		defer s.Close()
		c := NewClient(ClientOptions{Net: network, Addr: "x:1", Cluster: cluster, Node: 1, Incarnation: node.inc})
		defer c.Close()
		must(t, c.Create(t.Context(), seg1, 1, 8))
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		result := make(chan error, 1)
		go func() { result <- c.Seal(ctx, seg1, 1, 0) }()
		synctest.Wait()
		test(c, giveUp, result, node.ended)
	})
}

func TestCancelReachesNode(t *testing.T) {
	withStuckSeal(t, func(_ *Client, giveUp func(), _ <-chan error, ended <-chan struct{}) {
		giveUp()
		select {
		case <-ended:
		case <-time.After(time.Second):
			t.Error("the node still works on a request that was given up")
		}
	})
}

func TestRequestWaitsWhileNodeWorks(t *testing.T) {
	withStuckSeal(t, func(c *Client, _ func(), result <-chan error, ended <-chan struct{}) {
		for range 6 {
			time.Sleep(atoll.RequestTimeout / 2)
			if err := c.Create(context.Background(), seg1, 1, 8); err != nil || len(result) > 0 {
				t.Errorf("%d requests have ended beside a creation: %v", len(result), err)
			}
		}
		last := time.Now()
		err := <-result
		<-ended
		if idle := time.Since(last); !errors.Is(err, atoll.ErrTimeout) || idle < atoll.RequestTimeout || idle > atoll.RequestTimeout+time.Second {
			t.Errorf("%v after the node's last progress: %v", idle, err)
		}
	})
}
