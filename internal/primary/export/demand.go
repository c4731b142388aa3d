package export

import (
	"context"

	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// count counts a request for the server that its client is connected to. v is nil for a version.
func (v *Volume) count(ctx context.Context, bytes int) {
	if v != nil {
		peer, _ := nbd.PeerOf(ctx)
		v.handle.CountRequest(mediaset.Origin(peer.TLS), bytes)
	}
}
