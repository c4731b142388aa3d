package export

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/qos"
)

// LocateRequest asks where a range of a volume is stored, on behalf of an NBD connection to its primary.
type LocateRequest struct {
	Volume     atoll.MediumID
	Attachment atoll.UUID
	Generation uint64
	Off        int64
	Pages      uint32
}

// Locate answers the request of the server with the member name origin. It returns false if that server must
// forward the read: unless it has a replica of the whole range, and whenever the volume has rate limits.
func (s *Service) Locate(ctx context.Context, origin string, r LocateRequest) (volume.Located, bool) {
	h := s.media.Lookup(r.Volume)
	if h == nil || Of(h).quota.Throttle().Limits() != (qos.Limits{}) {
		return volume.Located{}, false
	}
	begun, bytes := time.Now(), int64(r.Pages)*atoll.BlockSize
	found, ok := h.Volume().Locate(ctx, r.Off, bytes, h.LocatorFor(s.cat.State(), origin))
	// A fence and an import wait for the connection's end, so one that outlives the lookup has seen nothing after them.
	if c := Of(h).attached.find(r.Attachment); !ok || c == nil || c.Generation != r.Generation {
		return volume.Located{}, false
	}
	h.CountRequest(origin, int(bytes))
	s.stats.Times().Read.Observe(time.Since(begun).Seconds())
	return found, true
}
