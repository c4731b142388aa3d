package stream

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A server with three disks puts all replicas on them only if the other hosts are down, or no better off.
func TestCutOffServerKeepsReplicasApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		for others, apart := range map[string]bool{"down": false, "up": true, "as cut off": false} {
			c.change(func(st *catalog.State) {
				all := catalog.Process{Probes: true} // One record stands for every server, so none ranks better.
				if others == "as cut off" {
					all.Unreachable = []string{"remote"}
				}
				st.Processes = map[atoll.UUID]catalog.Process{{}: all}
				for id, n := range st.Nodes {
					if id <= 3 {
						n.Host = "here"
					} else {
						n.Up, n.Addr = others != "down", "remote"
						c.view.RemoveLocal(id)
						c.view.Suspect(id, atoll.ErrUnreachable)
					}
					st.Nodes[id] = n
				}
			})
			set, err := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3}, nil)
			if err != nil || (set.Nodes[2] > 3) != apart {
				t.Errorf("with the other hosts %s: %v, %v", others, set.Nodes, err)
			}
		}
	})
}

// The successor of a server that is cut off does not wait for that server's nodes once more.
func TestNodeOfCutOffServerIsExpendable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		c.view.self = func() atoll.UUID { return atoll.UUID{1} }
		w := c.writer(func(*WriterOptions) {})
		defer mustClose(t, w)
		setLinks := func(unreachable map[atoll.NodeID][]string) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.change(func(st *catalog.State) {
				st.Processes = map[atoll.UUID]catalog.Process{}
				for id, n := range st.Nodes {
					n.Process, n.Addr = atoll.UUID{byte(id)}, id.String()
					st.Nodes[id] = n
					st.Processes[n.Process] = catalog.Process{ID: n.Process, Wire: n.Addr, Roles: []string{"gateway"}, Probes: true, Unreachable: unreachable[id]}
				}
			})
		}
		c.view.progressOf(3).completed(c.view.now(), 0)
		setLinks(map[atoll.NodeID][]string{1: {"3"}, 2: {"3"}, 3: {"1", "2"}})
		if (writerView{w}).expendable(3, true) {
			t.Error("a node is given up before the replica timeout")
		}
		time.Sleep(DefaultReplicaTimeout)
		if !(writerView{w}).expendable(3, true) {
			t.Error("a writer would wait for a node that nobody has reached for the replica timeout")
		}
		setLinks(nil)
		if (writerView{w}).expendable(3, true) {
			t.Error("an idle node is given up")
		}
	})
}
