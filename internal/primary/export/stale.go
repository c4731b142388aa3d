package export

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// Writers lists this server's plain connections that have changed a volume.
func (s *Service) Writers(name string) []nbd.ConnInfo {
	if gateway := s.gateway.Load(); gateway != nil {
		return gateway.Writers(name)
	}
	return nil
}

// FailClients makes all later requests of this server's plain, writable connections to a volume fail.
func (s *Service) FailClients(ctx context.Context, name string) error {
	if gateway := s.gateway.Load(); gateway != nil {
		return gateway.FailClients(ctx, name)
	}
	return nil
}

// FenceGateway cuts off the clients of a gateway that does not answer. It sees the mark in its record when it
// connects again, and then disconnects them.
func (v *Volume) FenceGateway(ctx context.Context, g catalog.VolumeGateway) error {
	if err := v.service.cat.FenceVolumeGateway(ctx, g); err != nil {
		return err
	}
	if c := v.attached.find(g.ID); c != nil {
		return endSession(ctx, c)
	}
	return nil
}
