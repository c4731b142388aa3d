package mediaset

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Options are what a Set needs.
type Options struct {
	Catalog *catalog.Catalog
	Nodes   *stream.Nodes
	// Session returns the server's present session.
	Session func() *catalog.Session
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Stopping is closed when the server begins to stop.
	Stopping <-chan struct{}

	NewQuota  func(*Handle) Quota
	NewExport func(*Handle) Export
	Observer  Observer
	Pool      *volume.Pool // Pool coordinates the reclaiming of space.

	Keys   *crypt.Keyring // Keys is nil without a cluster key.
	Memory *budget.Pool
	Demo   bool // Demo makes repairs start sooner.

	CheckpointBytes int64 // CheckpointBytes is as in volume.Options.
	ManifestAfter   int   // ManifestAfter is as in medium.Options.

	Background    *qos.Background
	Log           *slog.Logger
	Registry      prometheus.Registerer
	MediumMetrics *medium.Metrics
	StreamMetrics *stream.Metrics
}

// recordTimeout bounds recording a defect.
const recordTimeout = 2 * time.Second

// Set opens volumes on demand, shares them among users, and closes idle
// ones. Gateways reach it through route.Router.
type Set struct {
	opts          Options
	cat           *catalog.Catalog
	nodes         *stream.Nodes
	session       func() *catalog.Session
	note          func(context.Context, catalog.Event)
	stopping      <-chan struct{}
	log           *slog.Logger
	volumeMetrics *volume.Metrics

	mounts atomic.Pointer[MountLister]

	cache  *volume.Cache
	tables *medium.Cache
	// databases and files are the memory that all databases and all file systems share.
	databases *db.Memory
	files     *fs.Memory
	sweep     time.Duration // sweep is the time between attempts to complete short replicas.
	wg        sync.WaitGroup
	groups    *semaphore.Weighted // groups counts the media that are open only for snapshots of several.

	opening context.Context // opening ends when the set closes.
	closing context.Context // closing ends at least StopTimeout later.
	noOpen  context.CancelFunc
	noClose context.CancelFunc

	mu struct {
		sync.Mutex
		session    *catalog.Session
		turned     chan struct{} // turned is closed when another session is set.
		open       map[atoll.MediumID]*Handle
		ending     map[atoll.MediumID]*Handle // These media are being closed.
		delays     map[chan struct{}]atoll.MediumID
		views      map[viewKey]*View
		viewed     map[*View]bool                       // viewed has all open views, also those that are not shared.
		forced     map[atoll.MediumID]bool              // An operator has forced the recovery of these media.
		unrecorded map[catalog.DefectKey]catalog.Defect // The catalog does not have these defects yet.
		closed     bool
		wanted     []func(atoll.MediumID) // OnWanted registers these callbacks.
		short      []func()               // OnMemoryShort registers these.
	}

	failures failureLog
	loading  sync.Map // Its keys are the *medium.Medium whose contents are being opened.

	unreleased sync.Map // It maps the ID of each medium whose close has failed to the epoch that it had.
}

// New returns an empty set, and registers its metrics.
func New(o Options) *Set {
	v := &Set{opts: o, cache: volume.CacheFrom(o.Memory), databases: db.MemoryFrom(o.Memory), sweep: 10 * time.Second}
	v.cat, v.nodes, v.session, v.note, v.stopping, v.log = o.Catalog, o.Nodes, o.Session, o.Note, o.Stopping, o.Log
	v.volumeMetrics = volume.NewMetrics(o.Registry)
	v.groups = semaphore.NewWeighted(int64(o.Memory.MaxMedia()))
	v.files = fs.MemoryFrom(o.Memory)
	v.tables = medium.NewCache()
	o.Memory.Share(budget.SegmentTables).SetCache(v.tables)
	if o.Demo {
		v.sweep = time.Second
	}
	v.opening, v.noOpen = context.WithCancel(context.Background())
	v.closing, v.noClose = context.WithCancel(context.Background())
	v.mu.session, v.mu.turned = o.Session(), make(chan struct{})
	v.mu.open = map[atoll.MediumID]*Handle{}
	v.mu.ending = map[atoll.MediumID]*Handle{}
	v.mu.delays = map[chan struct{}]atoll.MediumID{}
	v.mu.views = map[viewKey]*View{}
	v.mu.viewed = map[*View]bool{}
	v.mu.unrecorded = map[catalog.DefectKey]catalog.Defect{}
	volume.RegisterCache(o.Registry, v.cache)
	return v
}

// MediumOptions returns the options for opening a medium under the current session.
func (v *Set) MediumOptions() medium.Options {
	v.mu.Lock()
	defer v.mu.Unlock()
	return medium.Options{Catalog: v.cat, Nodes: v.nodes, Session: v.mu.session, Next: v.nextSession, Log: v.log, Cache: v.tables,
		Compression: v.opts.Memory.Share(budget.Compression),
		Metrics:     v.opts.MediumMetrics, Streams: v.opts.StreamMetrics, Sweep: v.sweep, Keys: v.opts.Keys, ManifestAfter: v.opts.ManifestAfter}
}

// VolumeOptions returns the options that a medium's working state and its versions have in common.
func (v *Set) VolumeOptions(id atoll.MediumID) volume.Options {
	return volume.Options{Cache: v.cache, Memory: v.opts.Memory, CheckpointBytes: v.opts.CheckpointBytes, Log: v.log.With("medium", id), Metrics: v.volumeMetrics, OnDamage: v.noteDamage}
}

// SetSession switches open media, and those that are opened later, to another session.
func (v *Set) SetSession(sess *catalog.Session) {
	v.mu.Lock()
	v.mu.session = sess
	close(v.mu.turned)
	v.mu.turned = make(chan struct{})
	v.mu.Unlock()
}

// nextSession waits for the session that follows a lost one.
func (v *Set) nextSession(ctx context.Context, lost *catalog.Session) (*catalog.Session, error) {
	for {
		v.mu.Lock()
		sess, turned := v.mu.session, v.mu.turned
		v.mu.Unlock()
		if sess != lost && !sess.Ended() {
			return sess, nil
		}
		select {
		case <-turned:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for another session: %w", atoll.ErrTimeout)
		}
	}
}

// Has reports whether a volume is open here, or being opened.
func (v *Set) Has(id atoll.MediumID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.open[id] != nil
}

// Lookup returns a medium that is open here, or nil. It takes no reference, so the medium may close at any time.
func (v *Set) Lookup(id atoll.MediumID) *Handle {
	v.mu.Lock()
	defer v.mu.Unlock()
	if o := v.mu.open[id]; o != nil && o.usable() {
		return o
	}
	return nil
}

// IfOpen calls fn with a medium that is open here. It takes no reference. It returns false and no error if the
// medium is not open, or if fn failed and the medium has closed meanwhile.
func (v *Set) IfOpen(id atoll.MediumID, fn func(*Handle) error) (open bool, err error) {
	o := v.Lookup(id)
	if o == nil {
		return false, nil
	}
	if err = fn(o); err != nil && v.Lookup(id) != o {
		return false, nil
	}
	return true, err
}

// IsPrimary reports whether a medium is open here. One that only waits for another primary's end is not.
func (v *Set) IsPrimary(id atoll.MediumID) bool { return v.Lookup(id) != nil }

// Handles returns the media that are open.
func (v *Set) Handles() []*Handle {
	v.mu.Lock()
	defer v.mu.Unlock()
	return usableOf(v.mu.open)
}

// usableOf leaves out the media that have not opened. Other packages never get such a handle.
func usableOf(all map[atoll.MediumID]*Handle) []*Handle {
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(o *Handle) bool { return !o.usable() })
}

// Closing returns the media that are being closed.
func (v *Set) Closing() []*Handle {
	v.mu.Lock()
	defer v.mu.Unlock()
	return usableOf(v.mu.ending)
}

// OnClose calls fn when the set begins to close, unless stop is called first.
func (v *Set) OnClose(fn func()) (stop func() bool) { return context.AfterFunc(v.opening, fn) }

// NewID returns a random ID for something that lives for a while, such as an import.
func NewID() string {
	var b [8]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
