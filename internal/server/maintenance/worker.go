package maintenance

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Versions is the part of manage.Versions that schedules use.
type Versions interface {
	SnapshotAvailable(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error)
	ListVersions(context.Context, *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error)
	UpdateVersion(context.Context, *atollv1.UpdateVersionRequest) (*atollv1.Version, error)
	DeleteVersion(context.Context, *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error)
}

// Options are what a worker needs.
type Options struct {
	Catalog  *catalog.Catalog
	Nodes    *stream.Nodes
	Media    *mediaset.Set
	Quotas   *quota.Service
	Jobs     *periodic.Runner
	Versions Versions
	Keys     *crypt.Keyring // Keys is nil without a cluster key.
	// Client returns a client of a server's API whose calls end with that server's lease.
	Client func(catalog.Process) (*api.Client, error)
	// StepAuthorities advances a rotation of the CA.
	StepAuthorities func(context.Context) error
	// Leads reports whether this server is the elected controller.
	Leads func() bool
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Fail is called when the server cannot go on.
	Fail func(error)
	// Stopping is closed when the server begins to stop.
	Stopping <-chan struct{}
	Log      *slog.Logger
	Registry prometheus.Registerer

	RepairFrom time.Duration // RepairFrom is how long a node is down before it counts as lost.
	Level      int           // Level is the newest format level of this program.
	Demo       bool          // Demo makes checks more frequent.

	// AutoFinalize raises the format level as soon as all servers support a higher one.
	AutoFinalize bool
}

// Worker does the cluster's periodic work while its server leads.
type Worker struct {
	wrappedAccessKeys bool // Only stepEncryption uses this field.
	// deadSetUsers has one medium for each dead copyset in use. Only reassignOnce uses this field.
	deadSetUsers map[atoll.CopysetID]atoll.MediumID

	opts     Options
	cat      *catalog.Catalog
	nodes    *stream.Nodes
	volumes  *mediaset.Set
	leads    func() bool
	note     func(context.Context, catalog.Event)
	stopping <-chan struct{}
	log      *slog.Logger

	mu struct {
		sync.Mutex
		// These fields hold the last count of the trash.
		trash, trashBytes int64
		trashKnown        bool
	}
}

// New returns a worker that does not run yet, and registers its metrics.
func New(o Options) *Worker {
	w := &Worker{opts: o, cat: o.Catalog, nodes: o.Nodes, volumes: o.Media, leads: o.Leads, note: o.Note, stopping: o.Stopping, log: o.Log}
	o.Registry.MustRegister(trashCollector{
		w:     w,
		media: prometheus.NewDesc("atoll_trash_media", "Media in the trash. Exported by the leader only.", nil, nil),
		bytes: prometheus.NewDesc("atoll_trash_bytes", "Bytes in segments of media in the trash, one replica, as far as known. Exported by the leader only.", nil, nil),
	})
	return w
}

// Run works until ctx ends.
func (w *Worker) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, loop := range []func(context.Context){w.lead, w.tend, w.shed, w.reassign, w.watchLosses, w.watchUnclaimed} {
		wg.Go(func() { loop(ctx) })
	}
	wg.Wait()
}

// leadsVerified reports whether this server leads, and no restored catalog awaits its comparison with the nodes.
func (w *Worker) leadsVerified() bool { return w.leads() && w.cat.State().Restored == nil }

// trashCollector shows what the leader last counted in the trash.
type trashCollector struct {
	w            *Worker
	media, bytes *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c trashCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.media
	out <- c.bytes
}

// Collect implements prometheus.Collector.
func (c trashCollector) Collect(out chan<- prometheus.Metric) {
	c.w.mu.Lock()
	media, bytes, known := c.w.mu.trash, c.w.mu.trashBytes, c.w.mu.trashKnown
	c.w.mu.Unlock()
	if known {
		out <- prometheus.MustNewConstMetric(c.media, prometheus.GaugeValue, float64(media))
		out <- prometheus.MustNewConstMetric(c.bytes, prometheus.GaugeValue, float64(bytes))
	}
}
