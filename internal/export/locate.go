package export

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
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
	begun, st, bytes := time.Now(), s.cat.State(), int64(r.Pages)*atoll.BlockSize
	found, ok := h.Volume().Locate(ctx, r.Off, bytes, func(o atoll.Ordinal, block, n atoll.BlockNo) (medium.Extent, bool) {
		e, ok := h.Medium().Locate(o, block, n)
		return e, ok && hasReplica(st, origin, e.Segment.Copyset)
	})
	// A fence and an import wait for the connection's end, so one that outlives the lookup has seen nothing after them.
	if c := Of(h).attached.find(r.Attachment); !ok || c == nil || c.Generation != r.Generation {
		return volume.Located{}, false
	}
	h.CountRequest(origin, int(bytes))
	s.stats.Times().Read.Observe(time.Since(begun).Seconds())
	return found, true
}

// hasReplica reports whether a server runs a member of a copyset.
func hasReplica(st *catalog.State, member string, set atoll.CopysetID) bool {
	return slices.ContainsFunc(st.Copysets[set].Nodes, func(id atoll.NodeID) bool {
		return st.Nodes[id].Up && st.Processes[st.Nodes[id].Process].Member == member
	})
}
