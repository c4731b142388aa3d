package mimei

import (
	"context"
	"errors"
	"net/http"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Sessions and handles of MiMei live in one server of the cluster: the one that has
// MiMei's own database open. The others pass requests on to it, with their member
// certificate, so that clients may speak to any. When that server ends, the next
// that is asked takes its place, and clients log in again.

// headerMiMei marks requests that were passed on: "unix" when they came by the
// server's own socket. It counts from members only.
const headerMiMei = "Atoll-Mimei"

// mimeiDoor is a door that leads to the server with the sessions.
type mimeiDoor struct {
	cat     *catalog.Catalog
	router  *route.Router
	service *mimei.Service
	tcp     http.Handler
	unix    http.Handler
	local   bool // this is the door on the server's own socket
}

// ServeHTTP implements http.Handler.
func (d *mimeiDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r = listen.TrackConn(r)
	from := ""
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && pki.IsServer(r.TLS.PeerCertificates[0]) {
		from = r.Header.Get(headerMiMei)
	}
	here := d.tcp
	if d.local || from == "unix" {
		here = d.unix
	}
	if from != "" {
		_ = d.service.TakeSessions(r.Context()) // A request is passed on only once, so its calls report a failure.
		here.ServeHTTP(w, r)
		return
	}
	n, err := d.elect(r.Context())
	if err != nil {
		http.Error(w, "find the server with the sessions of MiMei: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	if n == nil {
		here.ServeHTTP(w, r)
		return
	}
	d.pass(w, r, n)
}

// elect returns the other server that has the sessions, or nil after this one has taken them. That is settled before a
// request is served, because a WebSocket cannot be passed on later.
func (d *mimeiDoor) elect(ctx context.Context) (n *route.Remote, err error) {
	if d.service.Home() {
		return nil, nil
	}
	err = await.Primary(ctx, true, func() (_ await.Outcome, err error) {
		if n, err = d.home(ctx); n != nil || err != nil {
			return await.Done, err
		}
		return await.NotSent, d.service.TakeSessions(ctx)
	})
	return n, err
}

// home returns the other server that has the sessions, nil if there is none.
func (d *mimeiDoor) home(ctx context.Context) (*route.Remote, error) {
	rec, err := d.cat.MediumByName(ctx, mimei.SystemName)
	if errors.Is(err, atoll.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return d.router.PlaceOf(ctx, rec.ID)
}

// pass has another server answer. WebSockets stay open through it.
func (d *mimeiDoor) pass(w http.ResponseWriter, r *http.Request, n *route.Remote) {
	r = r.Clone(r.Context())
	for _, name := range []string{"Origin", "Sec-Fetch-Site"} { // looked at already
		r.Header.Del(name)
	}
	r.Header.Set(headerMiMei, "tcp")
	if d.local {
		r.Header.Set(headerMiMei, "unix")
	}
	n.Proxy(w, r, func(err error) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = w.Write(mimei.Unreachable(n.Process.API, err))
	})
}
