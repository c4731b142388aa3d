package mimei

import (
	"net/http"

	"github.com/atollstore/atoll/internal/base/pki"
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
	locator *locator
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
	if from != "" || d.service.Home() {
		here.ServeHTTP(w, r)
		return
	}
	n, err := d.locator.home(r.Context())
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
