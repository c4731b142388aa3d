package api

import (
	"net/http"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
)

// announceFencing adds failover.FencingHeader to the answers that tell a volume's addresses. Clients of 0.5.0 look for it.
func announceFencing(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		locates := r.URL.Path == atollv1connect.VolumeServiceGetVolumeProcedure || r.URL.Path == "/curve/v1/open"
		if locates {
			w.Header().Set(failover.FencingHeader, "1")
		}
		next.ServeHTTP(w, r)
	})
}

// Fencing reports whether the last answer to GetVolume had failover.FencingHeader.
func (c *Client) Fencing() bool { return c.fencing.Load() }
