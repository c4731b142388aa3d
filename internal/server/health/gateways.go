package health

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
)

// checkGateways has the leader look for gateways that are gone without a clean stop.
func (s *Monitor) checkGateways(ctx context.Context) error {
	var found []catalog.Problem
	if s.leads() {
		ctx, cancel := context.WithTimeout(ctx, controllersEvery)
		defer cancel()
		var err error
		if found, err = s.membership.MissingGateways(ctx); err != nil {
			return err // The last finding stands.
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.gateways = found
	return nil
}
