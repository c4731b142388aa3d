package catalog

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestUsableFree(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, racks string // Each letter is that of a node.
		free         []int64
		want         int64
	}{
		"equal disks":                    {"abcd", "rrrr", []int64{90, 90, 90, 90}, 120},
		"the smallest of three":          {"abc", "rrr", []int64{30, 600, 600}, 30},
		"a new server beside full ones":  {"abcd", "rrrr", []int64{40, 40, 40, 900}, 60},
		"one host has a single disk":     {"aabbc", "rrrrr", []int64{90, 90, 90, 90, 90}, 90},
		"one rack has a single host":     {"abcde", "rrsst", []int64{90, 90, 90, 90, 90}, 90},
		"two hosts share three replicas": {"aaab", "rrrr", []int64{90, 90, 90, 50}, 50},
		"one host":                       {"aaaa", "rrrr", []int64{90, 90, 90, 90}, 120},
		"a disk inside its reserve":      {"abc", "rrr", []int64{-10, 90, 90}, 0},
		"fewer nodes than replicas":      {"ab", "rr", []int64{90, 600}, 60},
	} {
		st := &State{Nodes: map[atoll.NodeID]Node{}}
		for i, free := range c.free {
			st.Nodes[atoll.NodeID(i+1)] = Node{
				Host: c.hosts[i : i+1], Rack: c.racks[i : i+1], Up: true, State: NodeActive,
				Report: NodeReport{Total: 1000, Free: free + atoll.ReservesFor(1000).Users},
			}
		}
		got := st.UsableFree(3)
		if got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}
