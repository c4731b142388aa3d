package member

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// supersededEvery is how often a controller asks the others for a later generation of the catalog.
const supersededEvery = 30 * time.Second

// CheckSuperseded looks for a known controller that runs a restored catalog beside this one. A
// controller with a quorum only reports that, because the other may be an operator's drill.
func (s *Membership) CheckSuperseded(ctx context.Context) {
	var problems []catalog.Problem
	defer func() { s.etcdAccess.superseded.Store(&problems) }()
	if s.etcdAccess.member() == nil {
		return
	}
	q := s.home.findQuorumFrom(ctx, s.cfg, listen.HandshakeTimeout, s.cat.State().Generation+1)
	if q == nil {
		return
	}
	q.close()
	if q.listsUs { // It is this cluster, whose generation has just risen.
		return
	}
	problems = []catalog.Problem{{
		Code: "catalog-superseded", Severity: catalog.SeverityCritical, Object: q.addr,
		Text: fmt.Sprintf("there are two clusters: the controller at %s runs a recovered or restored catalog", q.addr),
		Fix:  "stop that controller to keep this cluster, or restart this cluster's controllers to have them join it",
	}}
}

// Superseded returns what CheckSuperseded found last.
func (s *Membership) Superseded() []catalog.Problem {
	if problems := s.etcdAccess.superseded.Load(); problems != nil && s.etcdAccess.member() != nil {
		return *problems
	}
	return nil
}
