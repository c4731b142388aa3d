package nbd

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The primary is p, the silent gateway is g, and o is another server.
func TestWhoMayFenceALiveGateway(t *testing.T) {
	for _, c := range []struct {
		cuts               string
		self               byte
		immediately, later bool
	}{
		{"", 'p', false, true},
		{"pg", 'o', false, true},
		{"pg po", 'p', false, false},
		{"og op", 'o', false, false},
		{"pg og", 'p', true, true},
		{"pg og", 'o', true, true},
	} {
		st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{}}
		for _, name := range []string{"p", "g", "o"} {
			p := catalog.Process{ID: atoll.UUID{name[0]}, Wire: name, Probes: true, Roles: []string{"gateway"}}
			for cut := range strings.FieldsSeq(c.cuts) {
				if cut[:1] == name {
					p.Unreachable = append(p.Unreachable, cut[1:])
				}
			}
			st.Processes[p.ID] = p
		}
		self, p, g := atoll.UUID{c.self}, atoll.UUID{'p'}, atoll.UUID{'g'}
		immediately, later := mayFence(st, self, p, g, 0), mayFence(st, self, p, g, 2*reconnectTimeout)
		if immediately != c.immediately || later != c.later {
			t.Errorf("with the cuts %q, %c fences immediately: %t, later: %t", c.cuts, c.self, immediately, later)
		}
	}
}
