package stream

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func twoReplicas(o *WriterOptions) { o.Policy.Replicas = 2 }

func mustClose(t *testing.T, w *Writer) {
	if err := w.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// Nodes that were late, however often, are no reason to keep data in a single place.
func TestLateNodesStillGetReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		for i, want := range []int{2, 2, 2, 2} {
			c.view.Suspect(1, atoll.ErrTimeout)
			c.view.Suspect(2, atoll.ErrTimeout)
			w := c.writer(twoReplicas)
			if nodes, err := c.view.Members(mustAppend(t, w, 1, 1).Seg()); err != nil || len(nodes) != want {
				t.Errorf("suspicion %d: nodes %v, %v; want %d", i+1, nodes, err, want)
			}
			mustClose(t, w)
			time.Sleep(firstSuspicion << i)
		}
	})
}

// A node that hangs does not fail writes, however long its slow peer excuses it.
func TestWritesGoOnWithOneReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2)
		w := c.writer(twoReplicas)
		defer mustClose(t, w)
		c.nodes[1].delay = func(string) time.Duration { return 3 * time.Second }
		c.nodes[2].pause()
		defer c.nodes[2].resume()
		mustAppend(t, w, 1, 1)
	})
}

// A prepared segment does not hold up the replacement of a member of its copyset.
func TestNextSegmentMakesWayForRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4)
		w := c.writer(nil)
		defer mustClose(t, w)
		members, _ := c.view.Members(mustAppend(t, w, 1, 1).Seg())
		c.view.Suspect(members[0], atoll.ErrTimeout) // This sends the next segment to other nodes.
		mustAppend(t, w, 2, 64)
		synctest.Wait()
		open := c.open()
		if len(open) != 2 || open[0].Seg.Copyset == open[1].Seg.Copyset {
			t.Fatalf("unsealed: %v", open)
		}
		c.mu.Lock()
		c.change(func(st *catalog.State) {
			set := st.Copysets[open[1].Seg.Copyset]
			set.Moves = []catalog.Move{{Old: members[1], New: members[0]}}
			st.Copysets[set.ID] = set
		})
		c.mu.Unlock()
		time.Sleep(lookEvery)
		mustAppend(t, w, 3, 1)
		if synctest.Wait(); slices.Contains(c.open(), open[1]) {
			t.Errorf("still unsealed: %v", open[1])
		}
	})
}
