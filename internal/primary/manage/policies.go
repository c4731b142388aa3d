package manage

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// Policies decides the redundancy of media.
type Policies struct {
	cat      *catalog.Catalog
	replicas int
}

// Redundancy returns the policy that text specifies, or else one with that many replicas. 0 and ""
// select the default.
func (ps *Policies) Redundancy(text string, replicas int) (catalog.Policy, error) {
	if text != "" && replicas != 0 {
		return catalog.Policy{}, fmt.Errorf("%d replicas and redundancy %q: want only one of them: %w", replicas, text, atoll.ErrInvalid)
	}
	p := catalog.Policy{Replicas: replicas}
	if text != "" {
		var err error
		if p, err = catalog.ParseRedundancy(text); err != nil {
			return p, err
		}
	}
	origin := catalog.OriginChosen
	if p.Replicas == 0 {
		p.Replicas = ps.DefaultReplicas()
		if ps.replicas == 0 {
			origin = catalog.OriginFewNodes
		}
	}
	if !p.IsCoded() {
		if p.Replicas < catalog.DefaultReplicas {
			p.Origin = origin
		}
		return p, ps.checkReplicas(p.Replicas)
	}
	if have := ps.ActiveNodes(); p.Data+p.Parity > have {
		return p, api.WithHint(fmt.Errorf("ec=%v needs %d nodes, there are %d: %w", p.Code(), p.Data+p.Parity, have, atoll.ErrInvalid),
			"use fewer shards or add nodes")
	}
	return p, nil
}

// ActiveNodes returns how many nodes may be given data.
func (ps *Policies) ActiveNodes() (n int) {
	for _, node := range ps.cat.State().Nodes {
		if node.State == catalog.NodeActive {
			n++
		}
	}
	return n
}

// DefaultReplicas returns the number of replicas of a volume that specifies none.
func (ps *Policies) DefaultReplicas() int {
	return controller.DefaultCopies(ps.cat.State(), ps.replicas)
}

// checkReplicas refuses more replicas than there are nodes to hold them.
func (ps *Policies) checkReplicas(n int) error {
	if n < 1 || n > atoll.MaxCopies {
		return fmt.Errorf("%d replicas: want 1 to %d: %w", n, atoll.MaxCopies, atoll.ErrInvalid)
	}
	if have := ps.ActiveNodes(); n > have {
		return api.WithHint(fmt.Errorf("%d replicas need as many nodes, there are %d: %w", n, have, atoll.ErrInvalid),
			"use fewer replicas or add nodes")
	}
	return nil
}
