package redis

import (
	"context"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// allowFollowing counts a database's requests, and lets it follow them whenever no client would lose state.
// h is nil for a version.
func (s *Frontend) allowFollowing(h *mediaset.Handle, opened resp.Database) resp.Database {
	d, leave := opened.DB, opened.Leave
	remove := h.AddGuard(mediaset.Guard{Ready: func(ctx context.Context) bool { return s.gateway.Quiesce(ctx, d) }})
	opened.Count = h.CountRequest
	opened.Leave = func() {
		remove()
		leave()
	}
	return opened
}
