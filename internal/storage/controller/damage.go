package controller

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// damageOf returns the replicas that a node of the cluster knows to be missing or damaged, or nil.
func damageOf(n catalog.Node) *catalog.Damage {
	if n.State == catalog.NodeRemoved {
		return nil
	}
	return n.Report.Damage
}

// damage reports each node that has such replicas. A failed disk is a problem of its own, and is replaced as a whole.
func (h *judge) damage() {
	for _, id := range sortedNodes(h.st) {
		d := damageOf(h.st.Nodes[id])
		if d == nil || h.st.Nodes[id].Report.ReadOnly {
			continue
		}
		p := h.add(degraded, "node-incomplete", "it is repaired automatically from the other replicas",
			"%s has %d missing or damaged %s", nodeNames(h.st, id), d.Replicas, atoll.Plural(d.Replicas, "replica", "replicas"))
		p.Object = "node " + id.String()
		if d.Err != "" {
			p.Text += fmt.Sprintf(", and a repair has failed: %s", d.Err)
			p.Fix = `the repair is retried; if that does not end while all nodes are up, "atoll verify" names the media that are affected`
		}
	}
}

// damagedMedia returns the media whose replicas the nodes name as missing or damaged.
func damagedMedia(st *catalog.State) map[atoll.MediumID]bool {
	media := map[atoll.MediumID]bool{}
	for _, n := range st.Nodes {
		if d := damageOf(n); d != nil {
			for _, seg := range d.Segments {
				media[seg.Medium] = true
			}
		}
	}
	return media
}

// hasUnnamedDamage reports whether a member of a set has more damaged replicas than its report names.
func hasUnnamedDamage(st *catalog.State, set catalog.Copyset) bool {
	return slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool {
		d := damageOf(st.Nodes[id])
		return d != nil && d.Replicas > len(d.Segments)
	})
}
