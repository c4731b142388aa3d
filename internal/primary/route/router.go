package route

import (
	"context"
	"log/slog"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Options are what a router needs.
type Options struct {
	Net      host.Net
	Catalog  *catalog.Catalog
	Media    *mediaset.Set
	Exports  *export.Service
	Copies   Copies
	Peers    *member.Peers
	Auth     *auth.Service
	Identity *pki.Identity // Identity is shown to other servers.
	// Session returns the server's present session.
	Session func() *catalog.Session
	// Note records an event.
	Note func(context.Context, catalog.Event)
	Log  *slog.Logger
	// FollowAfter is how long a medium's only busy clients are at another server before it moves there; 0 is never.
	FollowAfter time.Duration
	// NodeRequests returns a number that changes with each request to a remote node. WatchLinks needs it.
	NodeRequests func() uint64
	// AfterLookup is for tests: Open calls it between finding a medium and opening it. It may be nil.
	AfterLookup func()
}

// Router finds the primary of a medium and reaches it. Its methods may be called concurrently.
type Router struct {
	net      host.Net
	cat      *catalog.Catalog
	volumes  *mediaset.Set
	exports  *export.Service
	copies   Copies
	peers    *member.Peers
	identity *pki.Identity
	session  func() *catalog.Session
	note     func(context.Context, catalog.Event)
	auth     *auth.Service
	leases   *leases
	links    linkTable
	use      linkUse
	log      *slog.Logger

	following   *following
	afterLookup func()
}

// New returns a router. The caller closes it.
func New(o Options) *Router {
	return &Router{
		cat: o.Catalog, volumes: o.Media, exports: o.Exports, peers: o.Peers, identity: o.Identity, session: o.Session, note: o.Note,
		auth: o.Auth, copies: o.Copies, leases: newLeases(o.Catalog), log: o.Log, afterLookup: o.AfterLookup,
		net: o.Net, following: newFollowing(o.FollowAfter), use: linkUse{nodeRequests: o.NodeRequests},
	}
}

// Close ends all connections to other servers.
func (rt *Router) Close() error {
	rt.leases.close()
	return nil
}
