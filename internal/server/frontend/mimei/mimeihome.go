package mimei

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// Sessions and handles of MiMei live in one server of the cluster: the one that has
// MiMei's own database open. The others pass requests on to it, with their member
// certificate, so that clients may speak to any. When that server ends, the next
// that is asked takes its place, and clients log in again.

// headerMiMei marks requests that were passed on: "unix" when they came by the
// server's own socket. It counts from members only.
const headerMiMei = "Atoll-Mimei"

const (
	// election names the election of the server that takes the sessions while none has them.
	election = "mimei"
	// electTimeout bounds it. Without a winner, as in a full catalog, the server that is asked tries to take them.
	electTimeout = 5 * time.Second
)

// mimeiDoor is a door that leads to the server with the sessions.
type mimeiDoor struct {
	env     *frontend.Env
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
	n, err := d.home(r.Context())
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

// home returns the other server that has the sessions or is to take them, and nil if that is this one. A WebSocket cannot
// be passed on later, so all servers must agree before a call opens the database.
func (d *mimeiDoor) home(ctx context.Context) (*route.Remote, error) {
	n, vacant, err := systemPrimary(ctx, d.env)
	if !vacant || err != nil {
		return n, err
	}
	ctx, cancel := context.WithTimeout(ctx, electTimeout)
	defer cancel()
	winner := d.env.Catalog.Elect(ctx, d.env.Session(), election)
	st := d.env.Catalog.State()
	p, alive := st.Processes[winner]
	if !alive || winner == d.env.Session().ID() || st.Links().Outranked(winner) { // An outranked server would not open it.
		return nil, nil
	}
	return d.env.Router.RemoteOf(p)
}

// systemPrimary returns the other server that has MiMei's database open or would open it. vacant says that neither
// such a server nor this one is known for it.
func systemPrimary(ctx context.Context, env *frontend.Env) (n *route.Remote, vacant bool, err error) {
	rec, err := env.Catalog.MediumByName(ctx, mimei.SystemName)
	if errors.Is(err, atoll.ErrNotExist) {
		return nil, true, nil
	}
	if err == nil {
		n, err = env.Router.PlaceOf(ctx, rec.ID)
	}
	if n != nil || err != nil {
		return n, false, err
	}
	head, err := env.Catalog.Head(ctx, rec.ID)
	return nil, head.Process != env.Session().ID(), err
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
