package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// headerProtocol comes with the answers to calls from release 0.6.0 on.
const headerProtocol = "Atoll-Protocol"

// announceRelease adds the headers by which clients recognize a server that they can use.
func announceRelease(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/atoll.v1.") {
			w.Header().Set(headerProtocol, "1")
		}
		if r.URL.Path == rpcs.VolumeServiceGetVolumeProcedure || r.URL.Path == "/curve/v1/open" {
			w.Header().Set(failover.FencingHeader, "1")
		}
		next.ServeHTTP(w, r)
	})
}

// serverRelease is what a client knows of a server that sends no headerProtocol.
type serverRelease struct{ supported, tooOld atomic.Bool }

// checkRelease refuses a server from before 0.5.0, which silently ignores the fields of a request that it does not know.
// Only the calls that 0.5.0 has added tell it apart. A GET runs none of them: the status is 405 if the call exists.
func (c *Client) checkRelease(ctx context.Context) error {
	if c.release.supported.Load() {
		return nil
	}
	if resp, err := c.Get(ctx, rpcs.VolumeServiceSetSettingsProcedure); err == nil { // Otherwise the next call asks again.
		_ = resp.Body.Close() // Only the status matters.
		c.release.tooOld.Store(resp.StatusCode == http.StatusNotFound)
		c.release.supported.Store(resp.StatusCode != http.StatusNotFound)
	}
	if !c.release.tooOld.Load() {
		return nil
	}
	return WithHint(fmt.Errorf("the server runs a release before 0.5.0, and may have carried out a request only in part: %w", atoll.ErrVersion),
		"migrate its cluster: stop all servers, install this release and start them; until then, use the server's own release")
}
