package controller

import "github.com/atollstore/atoll/internal/catalog"

// RevisedPolicy returns the policy that a medium should have in the cluster as it is (D9).
// configured is as in DefaultCopies. origin is the medium whose policy it inherited: its
// oldest ancestor, or itself.
func RevisedPolicy(st *catalog.State, m, origin catalog.Medium, configured int) catalog.Policy {
	p := m.Policy
	if p.NeedsShards() || p.Replicas >= defaultCopies {
		return p
	}
	if p.Origin == "" {
		p.Origin = inferOrigin(st, origin, p.Replicas)
	}
	if want := min(DefaultCopies(st, 0), DefaultCopies(st, configured)); p.Origin == catalog.OriginFewNodes && p.Replicas < want {
		p.Replicas, p.MinReplicas = want, 0
		if want >= defaultCopies {
			p.Origin = ""
		}
	}
	return p
}

// inferOrigin infers why a medium has few replicas when its record does not say: if no more nodes existed
// when it was created, it could not have had more.
func inferOrigin(st *catalog.State, m catalog.Medium, replicas int) catalog.PolicyOrigin {
	nodes := 0
	for _, n := range st.Nodes {
		if !n.Created.After(m.Created) { // This includes nodes that were replaced since.
			nodes++
		}
	}
	if nodes <= replicas {
		return catalog.OriginFewNodes
	}
	return catalog.OriginChosen
}
