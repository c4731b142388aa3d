// Package exporttest runs a primary with quotas and exports, but without a server, in virtual time.
package exporttest

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// Primary is a test with a primary on three simulated nodes. No periodic work runs.
type Primary struct {
	*testing.T
	Catalog *catalog.Catalog
	Media   *mediaset.Set
	Quotas  *quota.Service
	Exports *export.Service
	Stats   *mediastats.Stats
	Session func() *catalog.Session
}

// Run calls test with a new primary.
func Run(t *testing.T, test func(context.Context, *Primary)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := mediumtest.NewCluster(t, 3)
		defer cluster.Close()
		process, log, stats := cluster.Owner("primary"), slog.New(slog.DiscardHandler), mediastats.New(prometheus.NewRegistry())
		session := func() *catalog.Session { return process.Session }
		p := &Primary{T: t, Catalog: process.Catalog, Stats: stats, Session: session}
		p.Quotas = quota.New(quota.Options{
			Catalog: p.Catalog, Nodes: process.Nodes, Session: session, Log: log, Handles: func() []*mediaset.Handle { return p.Media.Handles() },
		})
		p.Media = mediaset.New(mediaset.Options{
			Catalog: p.Catalog, Nodes: process.Nodes, Keys: process.Keys, Session: session, Note: func(context.Context, catalog.Event) {},
			NewQuota: p.Quotas.NewAccount, NewExport: func(o *mediaset.Handle) mediaset.Export { return p.Exports.NewVolume(o) },
			Observer: stats, Memory: budget.New(256 << 20), Log: log, Registry: prometheus.NewRegistry(),
		})
		p.Exports = export.New(p.Media, p.Catalog, stats)
		process.Defer(func() { p.Want(p.Media.Close(), nil) })
		test(t.Context(), p)
	})
}

// Want ends the test unless err is of a kind, or both are nil.
func (p *Primary) Want(err, kind error) {
	p.Helper()
	if !errors.Is(err, kind) {
		p.Fatalf("got error %v, want %v", err, kind)
	}
}

// Create makes a volume of 64 MiB and opens it.
func (p *Primary) Create(name, owner string) *mediaset.Handle {
	p.Helper()
	rec, err := medium.Create(p.Context(), p.Media.MediumOptions(), catalog.Medium{
		Name: name, Kind: catalog.KindVolume, Owner: owner, Size: 64 << 20, Policy: catalog.Policy{Replicas: 3, Segment: 1024},
	})
	p.Want(err, nil)
	o, err := p.Media.Acquire(p.Context(), rec)
	p.Want(err, nil)
	return o
}

// Fill writes n copies of a letter at an offset, durably, as a client does.
func (p *Primary) Fill(o *mediaset.Handle, off int64, n int, letter byte) error {
	return export.Of(o).Device().Write(p.Context(), nil, bytes.Repeat([]byte{letter}, n), off, true)
}
