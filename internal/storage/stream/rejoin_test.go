package stream

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// After a long outage of a link, new segments get all their replicas as soon as the probes pass again.
func TestRestoredLinkEndsSuspicion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, self := newFakeCluster(t, 3), atoll.UUID{1}
		c.view.self = func() atoll.UUID { return self }
		setUnreachable := func(addresses ...string) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.change(func(st *catalog.State) {
				rec := st.Nodes[3]
				rec.Addr = "host3:7401"
				st.Nodes[3], st.Processes = rec, map[atoll.UUID]catalog.Process{self: {ID: self, Unreachable: addresses}}
			})
		}
		wantReplicas := func(when string, want int) {
			if set, err := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3}, nil); len(set.Nodes) != want {
				t.Errorf("%s: nodes %v, %v; want %d", when, set.Nodes, err, want)
			}
		}
		setUnreachable("host3:7401")
		for range 100 {
			time.Sleep(time.Second)
			c.view.Suspect(3, atoll.ErrUnreachable)
		}
		wantReplicas("while the link is broken", 2)
		setUnreachable()
		wantReplicas("once it is restored", 3)
		c.view.Suspect(3, atoll.ErrIO)
		wantReplicas("after another kind of failure", 2)
		time.Sleep(firstSuspicion)
		wantReplicas("soon after that", 3)
	})
}

// A replica whose node has restarted must be sealed soon, even if no write has noticed the restart.
func TestRestartOfNodeSealsSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2)
		w := c.writer(twoReplicas)
		defer mustClose(t, w)
		mustAppend(t, w, 1, 1)
		time.Sleep(lookEvery)
		if synctest.Wait(); len(c.open()) != 1 {
			t.Fatalf("unsealed before the restart: %v", c.open())
		}
		c.mu.Lock()
		c.change(func(st *catalog.State) {
			rec := st.Nodes[2]
			rec.Process = atoll.UUID{2}
			st.Nodes[2] = rec
		})
		c.mu.Unlock()
		time.Sleep(lookEvery)
		if synctest.Wait(); len(c.open()) != 0 {
			t.Errorf("still unsealed: %v", c.open())
		}
	})
}
