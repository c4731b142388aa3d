package catalog

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// linkedState has a gateway with one node for each letter. The cut "ab" keeps a from b's data port.
func linkedState(servers string, cuts []string) *State {
	st := &State{Processes: map[atoll.UUID]Process{}, Nodes: map[atoll.NodeID]Node{}}
	for _, letter := range []byte(servers) {
		name := string(letter)
		p := Process{ID: atoll.UUID{letter}, Host: name, Wire: name, API: name + "-api", Probes: true, Roles: []string{"gateway"}}
		for _, cut := range cuts {
			if cut[0] == letter {
				p.Unreachable = append(p.Unreachable, cut[1:])
			}
		}
		st.Processes[p.ID] = p
		st.Nodes[atoll.NodeID(letter)] = Node{Addr: name, Up: true, State: NodeActive}
	}
	return st
}

func TestWhichPrimaryHandsOver(t *testing.T) {
	for _, c := range []struct{ name, servers, cuts, want string }{
		{"no fault", "abc", "", ""},
		{"closed inbound", "abc", "ba ca", "ab"},
		{"closed outbound", "abc", "ab ac", "ab"},
		{"closed API", "abc", "ba-api ca-api", "ab"},
		{"partial cut", "abc", "ab ba", "ac bc"},
		{"one way", "abc", "ab", "ac bc"},
		{"all sick", "abc", "ab ac ba bc ca cb", ""},
		{"two closed ports", "abc", "ba ca ab cb", "ca"},
		{"a pair", "ab", "ab ba", ""},
		{"the last peer of a sick server gets only its media", "abcde", "ba ca da", "ae"},
	} {
		links := linkedState(c.servers, strings.Fields(c.cuts)).Links()
		var moves []string
		for _, letter := range []byte(c.servers) {
			if to := links.Better(atoll.UUID{letter}, 0, nil); to != nil {
				moves = append(moves, string(letter)+to.Host)
			}
		}
		if got := strings.Join(moves, " "); got != c.want {
			t.Errorf("%s: media move %q, want %q", c.name, got, c.want)
		}
	}
}

func TestManyDisksDoNotAttractMedia(t *testing.T) {
	st := linkedState("abc", []string{"ba", "ca"})
	st.Nodes[1], st.Nodes[2] = st.Nodes['a'], st.Nodes['a']
	if links := st.Links(); !links.Outranked(atoll.UUID{'a'}) || links.Outranked(atoll.UUID{'b'}) {
		t.Error("media go to the server that no other reaches")
	}
}

func TestMediaDoNotBounce(t *testing.T) {
	const servers = "abcde"
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var cuts []string
		for range rng.IntN(20) {
			pair := rng.Perm(len(servers))
			cuts = append(cuts, string([]byte{servers[pair[0]], servers[pair[1]]}))
		}
		links := linkedState(servers, cuts).Links()
		if to := links.Better(atoll.UUID{'a'}, atoll.MediumID(rng.Uint64()), nil); to != nil && links.Outranked(to.ID) {
			t.Fatalf("with the cuts %v, a medium moves to %s and then again", cuts, to.Host)
		}
	}
}

func TestSuccessorMustBeAliveAndReachReplicas(t *testing.T) {
	a := atoll.UUID{'a'}
	st := linkedState("abc", []string{"ab", "ac", "ba", "ca"})
	st.Copysets = map[atoll.CopysetID]Copyset{1: {ID: 1, Nodes: []atoll.NodeID{'a'}}, 2: {ID: 2, Nodes: []atoll.NodeID{'a', 'b', 'c'}}}
	for set, moves := range map[atoll.CopysetID]bool{1: false, 2: true} {
		h := &Head{Unsealed: []Unsealed{{Seg: atoll.SegmentID{Copyset: set}}}}
		if to := st.Links().Better(a, 0, h.ReadQuorums(st)); (to != nil) != moves {
			t.Errorf("a medium on copyset %d moves to %v", set, to)
		}
		if st.Links().mayRecover(a, h) == moves {
			t.Errorf("copyset %d: the cut-off server must recover exactly what no other can", set)
		}
	}
	sick := st.Processes[a]
	sick.Challenged = true
	if st.Processes[a] = sick; !st.Links().Outranked(a) {
		t.Error("a challenge has improved a server's rank")
	}
	for id, p := range st.Processes {
		p.Challenged = id != a
		st.Processes[id] = p
	}
	if st.Links().Outranked(a) {
		t.Error("a server gives way to others that may be dead")
	}
}

func TestCutOff(t *testing.T) {
	for cuts, want := range map[string]bool{"": false, "ab ba": false, "ba ca": true, "ab ac": true, "ab ac ba bc ca cb": false} {
		if got := linkedState("abc", strings.Fields(cuts)).Links().CutOff(atoll.UUID{'a'}); got != want {
			t.Errorf("with the cuts %q, CutOff is %t", cuts, got)
		}
	}
}
