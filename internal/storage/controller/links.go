package controller

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/catalog"
)

// links reports each address of a running server that other servers cannot reach.
func (h *judge) links() {
	sources := map[string][]string{}
	for _, p := range h.st.Processes {
		for _, address := range p.Unreachable {
			sources[address] = append(sources[address], p.Host)
		}
	}
	if len(sources) == 0 {
		return
	}
	const fix = "check the firewalls, routes and MTU between them; media move to the best connected servers meanwhile"
	byAddress := func(a, b catalog.Process) int { return cmp.Compare(a.Wire, b.Wire) }
	for _, p := range slices.SortedFunc(maps.Values(h.st.Processes), byAddress) {
		for _, address := range []string{p.API, p.Wire} {
			if from := sources[address]; len(from) > 0 {
				slices.Sort(from)
				h.add(degraded, "link-broken", fix, "%s cannot reach server %s at %s", strings.Join(from, ", "), p.Host, address).Object = address
			}
		}
	}
}
