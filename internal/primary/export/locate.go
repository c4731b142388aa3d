package export

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Locate answers the server with the member name origin, on behalf of one of its NBD connections. It refuses
// whenever the volume has rate limits.
func (s *Service) Locate(ctx context.Context, origin string, r locate.Request) locate.Piece {
	h := s.media.Lookup(r.Volume)
	if h == nil || Of(h).quota.Throttle().Limits() != (qos.Limits{}) {
		return locate.Piece{}
	}
	begun := time.Now()
	found, ok := h.Volume().Locate(ctx, r.Off, int64(r.Size), h.Locate)
	// A fence and an import wait for the connection's end, so one that outlives the lookup has seen nothing after them.
	c := Of(h).attached.find(r.Handle)
	if !ok || c == nil || c.Generation != r.Item {
		return locate.Piece{}
	}
	h.CountRequest(origin, r.Size)
	s.stats.Times().Read.Observe(time.Since(begun).Seconds())
	return locate.Piece{Size: r.Size, Runs: []volume.LocatedRun{{At: r.Off, Located: found}}}
}
