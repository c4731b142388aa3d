package export

import (
	"context"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Service offers a server's volumes to its NBD gateway.
type Service struct {
	media   *mediaset.Set
	cat     *catalog.Catalog
	stats   *mediastats.Stats
	gateway atomic.Pointer[nbd.Server]
}

// New returns a service that has no gateway yet.
func New(media *mediaset.Set, cat *catalog.Catalog, stats *mediastats.Stats) *Service {
	return &Service{media: media, cat: cat, stats: stats}
}

// SetNBD names the NBD server whose clients are counted, and disconnected when their
// volume is lost.
func (s *Service) SetNBD(gateway *nbd.Server) { s.gateway.Store(gateway) }

// Connections lists the clients of the NBD server.
func (s *Service) Connections() []nbd.ConnInfo {
	if gateway := s.gateway.Load(); gateway != nil {
		return gateway.Connections()
	}
	return nil
}

// CountClients counts the NBD clients of a volume's working state here.
func (s *Service) CountClients(ctx context.Context, name string) int {
	gateway := s.gateway.Load()
	if gateway == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	return gateway.Clients(ctx, name)
}

// Disconnect ends the connections to a volume's working state, so that clients reconnect.
func (s *Service) Disconnect(name string) {
	s.disconnect(func(volume, version string) bool { return volume == name && version == "" })
}

// DisconnectVersions ends the connections to all versions.
func (s *Service) DisconnectVersions() {
	s.disconnect(func(volume, version string) bool { return volume != "" && version != "" })
}

func (s *Service) disconnect(match func(volume, version string) bool) {
	for _, c := range s.Connections() {
		if volume, version, _ := naming.SplitName(c.Export); match(volume, version) {
			s.gateway.Load().Disconnect(c.ID)
		}
	}
}

// Open opens a volume's working state for a client, until Release of its device. importID is empty
// unless the client is that of an import.
func (s *Service) Open(ctx context.Context, rec catalog.Medium, importID string) (*mediaset.Handle, error) {
	o, err := s.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	o.Follow(1) // The client counts before it is admitted, so an import that ends either refuses it or waits for it.
	if err := o.Admit(importID); err != nil {
		Release(Of(o).Device())
		return nil, err
	}
	return o, nil
}

// OpenVersion opens a version for a client, until Release of the device.
func (s *Service) OpenVersion(ctx context.Context, rec catalog.Medium, version string) (nbd.Device, nbd.Info, error) {
	view, x, err := s.media.OpenView(ctx, rec, version)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	return device{Volume: view.Volume(), ops: s.stats.Times(), view: view}, versionInfo(rec, x), nil
}

// DeviceOf returns the device of an open view. Release of the device releases the view.
func (s *Service) DeviceOf(view *mediaset.View) (nbd.Device, nbd.Info) {
	return device{Volume: view.Volume(), ops: s.stats.Times(), view: view}, versionInfo(view.Describe())
}

// Release ends one client's use of a device. It ignores devices of other packages.
func Release(dev nbd.Device) {
	d, _ := nbd.Unlimited(dev).(device)
	switch {
	case d.view != nil:
		d.view.Release()
	case d.working != nil:
		d.working.handle.Follow(-1)
		d.working.handle.Release()
	}
}
