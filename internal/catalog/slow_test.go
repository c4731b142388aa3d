package catalog

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A node is slow beside its peers, not by itself.
func TestSlow(t *testing.T) {
	for _, c := range []struct {
		name    string
		latency []time.Duration // in ms
		want    []atoll.NodeID
	}{
		{"all alike", []time.Duration{20, 22, 25, 19}, nil},
		{"one of them", []time.Duration{1, 1, 30, 2}, []atoll.NodeID{3}},
		{"slower, but quick", []time.Duration{0, 1, 4, 1, 1}, nil},
		{"too few to compare with", []time.Duration{1, 50}, nil},
		{"idle ones say nothing", []time.Duration{0, 0, 50, 1}, nil},
		{"two of five", []time.Duration{1, 50, 2, 60, 1}, []atoll.NodeID{2, 4}},
	} {
		st := &State{Nodes: map[atoll.NodeID]Node{}}
		for i, d := range c.latency {
			id := atoll.NodeID(i + 1)
			st.Nodes[id] = Node{ID: id, Up: true, Report: NodeReport{Latency: d * time.Millisecond}}
		}
		if got, _ := st.Slow(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
