// Package frontend is the contract between a server and its gateways.
//
// A gateway is a protocol package under internal/gateway, which knows nothing of the cluster, and
// a Frontend in a package below this one, which connects it to the cluster through an Env. The
// server starts the frontends of one list in order, and closes them in reverse.
//
// A frontend gets its listeners from Env.Listen and applies their policy. It reaches a medium only
// by Env.Router.Open and Env.Control, which both authorize. It serves what other servers
// forward to it under an ALPN name of its own.
// It names its client by api.WithOrigin, for the events that its calls of Env.Control leave. It notifies Env.Events of any
// other call that changes rights or replaces a medium's data.
// Every gateway has a driver in the conformance suite, e2e/gateways.
package frontend

import (
	"context"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Frontend connects one gateway to a server.
type Frontend interface {
	// Start begins to serve; ctx bounds only the start. If it fails, the server closes the
	// listeners that it took, and does not call Close.
	Start(ctx context.Context, env *Env) error
	// Close disconnects the clients and leaves their media. The media that were in use have
	// been handed over to other servers by then.
	Close() error
}

// Drainer is a Frontend that has work to finish while its media are still open here.
type Drainer interface {
	// Drain is called when the server begins to stop, before it hands media over.
	Drain()
}

// Env is what a server offers its frontends.
type Env struct {
	Router  *route.Router
	Auth    *auth.Service
	Listen  *listen.Set
	Memory  *budget.Pool
	Control *Control
	Media   Media
	Catalog *catalog.Catalog
	Events  Events
	// Identity is the server's certificate, and the CAs that it trusts.
	Identity *pki.Identity
	// Session returns the server's present session.
	Session func() *catalog.Session
	// Route adds HTTP handlers to the addresses of the control API. Call it during Start.
	Route func(api.Mount)

	// ReplicaReader reads from replicas on a primary's word. Gateways use it
	// from MinReplicaRead bytes on. Locations is the primary's side.
	ReplicaReader  func(primary *route.Remote) *locate.Reader
	MinReplicaRead int
	Locations      *locate.Server

	// Gateway says that the server has that role. Without it a frontend need serve only what
	// other servers forward, since every server can be a primary.
	Gateway bool
	Version string // Version is the program's version.

	// Group counts goroutines that end soon after Close. The server waits for them.
	Group    *sync.WaitGroup
	Log      *slog.Logger
	Registry prometheus.Registerer
}

// Events is the part of health.EventLog that frontends use. Only Note waits, for a second at most.
type Events interface {
	Note(context.Context, catalog.Event)
	Count(context.Context, catalog.Event)
	NoteFlush(by api.Origin, database string)
}

// Media is the part of mediaset.Set that frontends use. It has no way to open a medium.
type Media interface {
	OnWanted(release func(atoll.MediumID))
	OnMemoryShort(release func())
	SetMounts(mediaset.MountLister)
	PeekDatabase(atoll.MediumID) *db.DB
	AnyImportLocked() bool
}
