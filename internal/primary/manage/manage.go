package manage

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Options are what the parts need in all.
type Options struct {
	Catalog *catalog.Catalog
	Media   *mediaset.Set
	Exports *export.Service
	Stats   *mediastats.Stats
	Router  *route.Router
	Session func() *catalog.Session              // Session returns the server's present session.
	Note    func(context.Context, catalog.Event) // Note records an event.
	// Stopping is closed when the server begins to stop. Group counts goroutines that end then.
	Stopping <-chan struct{}
	Group    *sync.WaitGroup
	Log      *slog.Logger

	Replicas  int           // Replicas is the default for new media. With 0, the number of nodes decides.
	TrashKeep time.Duration // If TrashKeep is 0, removed media are deleted immediately.
}

// Parts are those of one server. Their methods may be called concurrently.
type Parts struct {
	Policies *Policies
	Records  *Records
	Versions *Versions
	Remover  *Remover
}

// New gives each part what it uses.
func New(o Options, calls route.Forwarder) (m Parts) {
	m.Policies = &Policies{cat: o.Catalog, replicas: o.Replicas}
	m.Records = &Records{cat: o.Catalog, media: o.Media, calls: calls, note: o.Note, log: o.Log}
	m.Versions = &Versions{
		cat: o.Catalog, media: o.Media, router: o.Router, records: m.Records, calls: calls, stats: o.Stats, session: o.Session, note: o.Note, stopping: o.Stopping,
		wg: o.Group, groups: newGroupSet(), largeLock: semaphore.NewWeighted(1),
	}
	m.Remover = &Remover{cat: o.Catalog, media: o.Media, calls: calls, exports: o.Exports, note: o.Note, log: o.Log, trashKeep: o.TrashKeep}
	return m
}
