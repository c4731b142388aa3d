package stream

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// dialedNode is a fake node that stands for one in another process.
type dialedNode struct{ *fakeNode }

func (dialedNode) Close() error { return nil }

// pairWriter opens a writer on a local node 1 and a remote node 2.
func pairWriter(t *testing.T) (*fakeCluster, *Writer) {
	c := newFakeCluster(t, 2)
	c.view.RemoveLocal(2)
	c.view.dial = func(catalog.Node) wire.Node { return dialedNode{c.nodes[2]} }
	w := c.writer(func(o *WriterOptions) { o.Policy.Replicas = 2 })
	t.Cleanup(func() { _ = w.Close(context.Background()) }) // The tests leave it without nodes.
	return c, w
}

// A primary is cut off after it has registered a segment, and before the other replica exists.
func TestTakeoverBeforeRemoteReplicaExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, w := pairWriter(t)
		c.nodes[2].delay = func(op string) time.Duration { return map[string]time.Duration{"create": time.Hour}[op] }
		appended := make(chan error)
		go func() {
			e := new(Entry)
			payload(e, 1, 1)
			appended <- w.Append(context.Background(), e)
		}()
		synctest.Wait()
		c.nodes[1].fail(atoll.ErrUnreachable)
		if got, err := Recover(t.Context(), c.view, c.open(), 2); err != nil || len(got) != 1 || got[0].Length != 0 {
			t.Errorf("recovered %+v, %v", got, err)
		}
		if <-appended == nil {
			t.Error("the append was acknowledged")
		}
	})
}

// A replica that is lost after a write does not pass for one that never existed.
func TestLostReplicaProvesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, w := pairWriter(t)
		c.lag = func() time.Duration { return time.Second }
		delete(c.nodes[2].segs, mustAppend(t, w, 1, 1).Seg())
		c.nodes[1].fail(atoll.ErrUnreachable)
		if got, err := Recover(t.Context(), c.view, c.open()[:1], 2); !errors.As(err, new(*DoubtError)) {
			t.Errorf("recovered %+v, %v", got, err)
		}
	})
}
