package controller

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// mixed returns a random cluster of 3 to 8 hosts, each with up to two nodes of each class.
func mixed(rng *rand.Rand) *catalog.State {
	st := cluster(0)
	st.Copies[3] = true
	for host := range 3 + rng.IntN(6) {
		for _, class := range []string{"ssd", "hdd"} {
			for range rng.IntN(3) {
				id := atoll.NodeID(len(st.Nodes) + 1)
				st.Nodes[id] = catalog.Node{ID: id, Host: fmt.Sprint("h", host), State: catalog.NodeActive, Up: true, Detected: class,
					Report: catalog.NodeReport{Total: 1000, Free: 400 + rng.Int64N(500)}}
			}
		}
	}
	return st
}

func needClass(st *catalog.State, classes ...string) {
	st.Classes = map[catalog.ClassNeed]bool{}
	for _, class := range classes {
		st.Classes[catalog.ClassNeed{Class: class, Nodes: 3}] = true
	}
}

// placeSets makes the copysets that placement wants, and has each node hold a little of each of its own.
func placeSets(st *catalog.State) {
	have := map[string]bool{}
	for _, nodes := range placeAll(st).Make {
		if key := fmt.Sprint(nodes); !have[key] {
			have[key] = true
			id := atoll.CopysetID(len(st.Copysets) + 1)
			set(st, id, nodes...)
			for _, member := range nodes {
				change(st, member, func(n *catalog.Node) { n.Report.Sets = append(n.Report.Sets, catalog.SetBytes{ID: id, Bytes: 5}) })
			}
		}
	}
}

// finishRepairs carries out plans until none has a move but for balance, and shows each move to see.
func finishRepairs(t *testing.T, st *catalog.State, see func(startMove)) {
	t.Helper()
	for range 100 {
		p := planRepair(st, noon, 0)
		for _, s := range p.Classify {
			st.Copysets[s.ID] = s
		}
		done := true
		for _, m := range p.Start {
			if see(m); m.move.Why != catalog.MoveBalance {
				m.set.Nodes = append(others(m.set.Nodes, m.move.Old), m.move.New)
				st.Copysets[m.set.ID], done = m.set, false
			}
		}
		if done {
			return
		}
	}
	t.Fatal("the moves never end")
}

func hostsOf(st *catalog.State, ids []atoll.NodeID) int {
	hosts := map[string]bool{}
	for _, id := range ids {
		hosts[st.Nodes[id].Host] = true
	}
	return len(hosts)
}

func TestUnusedClassesChangeNoPlan(t *testing.T) {
	for seed := range uint64(50) {
		plans := func(plain bool) string {
			st := mixed(rand.New(rand.NewPCG(seed, 1)))
			for id := range st.Nodes {
				if plain {
					change(st, id, func(n *catalog.Node) { n.Detected = "" })
				}
			}
			text := fmt.Sprint(placeAll(st))
			placeSets(st)
			text += show(planRepair(st, noon, 0))
			down(st, 1, time.Hour)
			p := planRepair(st, noon, 0)
			return fmt.Sprint(text, show(p), p.Classify, Health(st))
		}
		if with, without := plans(false), plans(true); with != without {
			t.Fatalf("seed %d: with detected classes\n%s\nwithout\n%s", seed, with, without)
		}
	}
}

// A class is accepted exactly if it gets copysets, and these include all its nodes and keep hosts apart.
func TestPlacementByClass(t *testing.T) {
	for seed := range uint64(200) {
		st := mixed(rand.New(rand.NewPCG(seed, 2)))
		needClass(st, "ssd")
		placeSets(st)
		placed := map[atoll.NodeID]bool{}
		for _, s := range st.Copysets {
			if len(s.Nodes) == 3 && hostsOf(st, s.Nodes) < min(3, hostsOf(st, sortedNodes(st))) {
				t.Fatalf("seed %d: copyset %v shares a host", seed, s.Nodes)
			}
			for _, id := range s.Nodes {
				placed[id] = placed[id] || st.CountInClass(s.Nodes, "ssd") == 3
			}
		}
		err := MayUseClass(st, catalog.ClassNeed{Class: "ssd", Nodes: 3})
		for id, n := range st.Nodes {
			if n.Class() == "ssd" && placed[id] != (err == nil) {
				t.Fatalf("seed %d: node %v is in a copyset of its class: %v; %v", seed, id, placed[id], err)
			}
		}
	}
}

// Whatever becomes of nodes, copysets leave their class only when it has no node to offer, are as far
// apart as they can be, and return when the nodes do.
func TestMovesByClass(t *testing.T) {
	t.Run("cases", testChoiceByClass)
	fallbacks := 0
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 3))
		st := mixed(rng)
		need := catalog.ClassNeed{Class: "ssd", Nodes: 3}
		if needClass(st, "ssd"); MayUseClass(st, need) != nil || hostsOf(st, sortedNodes(st)) < 4 {
			continue
		}
		placeSets(st)
		see := func(m startMove) {
			from, to := st.Nodes[m.move.Old], st.Nodes[m.move.New]
			if m.move.Why == catalog.MoveBalance && from.Class() != to.Class() {
				t.Fatalf("seed %d: balance from %s to %s", seed, from.Class(), to.Class())
			}
			if m.set.Class == "" || to.Class() == m.set.Class {
				return
			}
			fallbacks++
			for _, n := range st.Nodes {
				if n.Class() == "ssd" && takes(n) && n.ID != from.ID && hostsOf(st, append(others(m.set.Nodes, from.ID), n.ID)) == 3 {
					t.Fatalf("seed %d: copyset %v takes node %v, although node %v is of its class", seed, m.set.Nodes, to.ID, n.ID)
				}
			}
		}
		finishRepairs(t, st, see)
		before, nodes := maps.Clone(st.Copysets), maps.Clone(st.Nodes)
		ssds := ofClass(newPlacer(slices.Collect(maps.Values(st.Nodes)), nil).nodes, "ssd")
		victim, fate := ssds[rng.IntN(len(ssds))].ID, rng.IntN(3)
		switch fate {
		case 0:
			down(st, victim, time.Hour)
		case 1:
			change(st, victim, func(n *catalog.Node) { n.State = catalog.NodeDraining })
		default:
			change(st, victim, func(n *catalog.Node) { n.Label = "hdd" })
		}
		finishRepairs(t, st, see)
		for id, s := range st.Copysets {
			mustLeave := fate < 2 || before[id].Class != "" && MayUseClass(st, need) == nil
			if mustLeave && slices.Contains(s.Nodes, victim) || hostsOf(st, s.Nodes) < 3 {
				t.Fatalf("seed %d: after fate %d of node %v, copyset %v is %v", seed, fate, victim, before[id].Nodes, s.Nodes)
			}
		}
		st.Nodes = nodes
		finishRepairs(t, st, see)
		for id, s := range st.Copysets {
			if st.CountInClass(before[id].Nodes, "ssd") == 3 && st.CountInClass(s.Nodes, "ssd") != 3 {
				t.Fatalf("seed %d: copyset %v stays %v", seed, before[id].Nodes, s.Nodes)
			}
		}
	}
	if fallbacks == 0 {
		t.Error("no seed led to a fallback")
	}
}

// testChoiceByClass checks the choice of a new member where class, distance and free space disagree.
// Nodes 1 to 5 are ssd and 6 to 8 hdd; copyset 1 is of class ssd.
func testChoiceByClass(t *testing.T) {
	edit := func(st *catalog.State, fn func(*catalog.Node), ids ...atoll.NodeID) {
		for _, id := range ids {
			change(st, id, fn)
		}
	}
	full := func(n *catalog.Node) { n.Report.Full = true }
	ssdSet := func(st *catalog.State, id atoll.CopysetID, bytes int64, nodes ...atoll.NodeID) {
		st.Copysets[id] = catalog.Copyset{ID: id, Nodes: nodes, Class: "ssd"}
		held := catalog.SetBytes{ID: id, Bytes: bytes, Single: true} // A set of one segment moves without a split.
		edit(st, func(n *catalog.Node) { n.Report.Sets = append(n.Report.Sets, held) }, nodes...)
	}
	misplaced := func(st *catalog.State) { // Node 3 has space for two of these sets.
		edit(st, full, 4, 5)
		for id := range atoll.CopysetID(3) {
			ssdSet(st, id+1, 150, 1, 2, 6+atoll.NodeID(id))
		}
	}
	for name, c := range map[string]struct {
		edit func(*catalog.State)
		want string
	}{
		"the class comes before free space": {func(st *catalog.State) {
			down(st, 3, time.Hour)
			edit(st, full, 5)
			edit(st, func(n *catalog.Node) { n.Report.Free = 200 }, 4)
		}, "1 3>4 lost"},
		"the class comes before more distance than the limits ask for": {func(st *catalog.State) {
			st.Copies[4] = true
			ssdSet(st, 1, 5, 1, 2, 3, 4)
			for id, rack := range "aabcbccc" {
				change(st, atoll.NodeID(id+1), func(n *catalog.Node) { n.Rack = string(rack) })
			}
			down(st, 4, time.Hour)
		}, "1 4>5 lost"},
		"another host comes before the class": {func(st *catalog.State) {
			down(st, 3, time.Hour)
			edit(st, func(n *catalog.Node) { n.Host = "h1" }, 4, 5)
			edit(st, full, 7, 8)
		}, "1 3>6 lost"},
		"the class decides if all nodes are too near": {func(st *catalog.State) {
			down(st, 3, time.Hour)
			edit(st, full, 5, 7, 8)
			edit(st, func(n *catalog.Node) { n.Host = "h1" }, 4, 6)
			edit(st, func(n *catalog.Node) { n.Report.Free = 200 }, 4)
		}, "1 3>4 lost"},
		"the moves of one plan fit together": {misplaced, "1 6>3 class, 2 7>3 class"},
		"moves under way count with what they have yet to copy": {func(st *catalog.State) {
			misplaced(st)
			s := st.Copysets[1]
			s.Moves = []catalog.Move{{Old: 6, New: 3, Why: catalog.MoveClass}}
			st.Copysets[1] = s
			edit(st, func(n *catalog.Node) { n.Report.Free, n.Report.Sets = 400, []catalog.SetBytes{{ID: 1, Bytes: 100}} }, 3)
		}, "2 7>3 class"},
	} {
		st := cluster(8)
		edit(st, func(n *catalog.Node) { n.Label = "ssd" }, 1, 2, 3, 4, 5)
		edit(st, func(n *catalog.Node) { n.Label = "hdd" }, 6, 7, 8)
		needClass(st, "ssd")
		st.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2, 3}, Class: "ssd"}
		c.edit(st)
		if got := show(planRepair(st, noon, 0)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestProblemsOfClasses(t *testing.T) {
	sealed := func(st *catalog.State) {
		st.Classes = map[catalog.ClassNeed]bool{{Class: "ssd", Nodes: 3, Sealed: true}: true}
	}
	full := func(st *catalog.State) { change(st, 1, func(n *catalog.Node) { n.Report.Full = true }) }
	for want, edit := range map[string]func(*catalog.State){
		"": func(st *catalog.State) { // Hard disks are not slow among themselves.
			for id := range st.Nodes {
				change(st, id, func(n *catalog.Node) { n.Report.Latency = time.Millisecond << (id / 4 * 5) })
			}
		},
		"critical class-full: class ssd is full: its media refuse":  full,
		"degraded class-full: class ssd is full: sealed data stays": func(st *catalog.State) { sealed(st); full(st) },
		"degraded class-full: class ssd has free space on too few hosts or racks: some replicas of new writes go to other": func(st *catalog.State) {
			full(st)
			change(st, 4, func(n *catalog.Node) { n.Label, n.Host = "ssd", "h2" })
		},
		"degraded class-missing: class ssd has 2 of the 3":            func(st *catalog.State) { down(st, 1, 0) },
		"degraded class-missing: class ssd works on too few hosts or": func(st *catalog.State) { change(st, 1, func(n *catalog.Node) { n.Host = "h2" }) },
		"note class-misplaced": func(st *catalog.State) {
			st.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2, 4}, Class: "ssd"}
		},
	} {
		st := cluster(6)
		for id := range atoll.NodeID(3) {
			change(st, id+1, func(n *catalog.Node) { n.Label = "ssd" })
		}
		needClass(st, "ssd")
		edit(st)
		got := ""
		for _, p := range Health(st).Problems {
			if strings.HasPrefix(p.Code, "class-") || p.Code == "node-slow" {
				got += fmt.Sprintf("%s %s: %s", p.Severity, p.Code, p.Text)
			}
		}
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
