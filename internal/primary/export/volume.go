package export

import (
	"context"

	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// Volume is the export of an open medium's working state.
type Volume struct {
	service   *Service
	handle    *mediaset.Handle
	quota     *quota.Account
	attached  *attachments
	writers   *writers
	throttled nbd.Device
}

// NewVolume serves as mediaset.Options.NewExport.
func (s *Service) NewVolume(o *mediaset.Handle) mediaset.Export {
	v := &Volume{service: s, handle: o, quota: quota.Of(o), attached: newAttachments(), writers: newWriters(o.Medium(), o.Volume())}
	v.throttled = nbd.Limited(device{Volume: o.Volume(), ops: s.stats.Times(), working: v}, v.quota.Throttle())
	return v
}

// Of returns the export of an open medium.
func Of(o *mediaset.Handle) *Volume { return o.Export().(*Volume) }

// Device returns the device that clients use. Quotas and rate limits apply to it.
func (v *Volume) Device() nbd.Device { return v.throttled }

// Unthrottled returns the device without its rate limits.
func (v *Volume) Unthrottled() nbd.Device { return nbd.Unlimited(v.throttled) }

// Clients implements mediaset.Export.
func (v *Volume) Clients(ctx context.Context) int {
	return v.service.CountClients(ctx, v.handle.Name())
}

// Disconnect implements mediaset.Export.
func (v *Volume) Disconnect() { v.service.Disconnect(v.handle.Name()) }
