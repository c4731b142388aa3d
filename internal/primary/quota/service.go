package quota

import (
	"log/slog"

	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Options are what a Service needs.
type Options struct {
	Catalog *catalog.Catalog
	Nodes   *stream.Nodes
	Session func() *catalog.Session   // Session returns the server's present session.
	Handles func() []*mediaset.Handle // Handles returns the server's open media.
	Log     *slog.Logger
}

// Service keeps the accounts of a server's open media.
type Service struct {
	opts  Options
	cat   *catalog.Catalog
	space *clusterSpace
	pool  *volume.Pool
}

// New returns a service that does not run yet.
func New(o Options) *Service {
	space := &clusterSpace{cat: o.Catalog, session: o.Session, asking: make(chan struct{}, 1)}
	return &Service{opts: o, cat: o.Catalog, space: space, pool: volume.NewPool(space)}
}

// Pool serves as mediaset.Options.Pool.
func (s *Service) Pool() *volume.Pool { return s.pool }

// Of returns the account of an open medium.
func Of(o *mediaset.Handle) *Account { return o.Quota().(*Account) }

// Limited reports whether the medium or its owner has a quota.
func (a *Account) Limited() bool { return a.bound.Load() }

// Throttle returns the enforcer of the medium's rate limits.
func (a *Account) Throttle() *qos.Throttle { return a.throttle }
