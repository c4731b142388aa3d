package browse

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

const (
	// A copy stays open for keepOpen after its name was used, because each HTTP request and API
	// call opens it again. maxIdle bounds the names that are kept so.
	keepOpen = 30 * time.Second
	maxIdle  = 4
	// maxNames bounds those names and the ones that are being opened.
	maxNames = 256
	// Each open copy keeps remote.MinReadCache, so the share limits them, though to no fewer than minOpen.
	minOpen = 2 * maxIdle
	// closeWait is how long an opening waits for other copies to close.
	closeWait = 5 * time.Second
	// openTimeout bounds the choice and the opening of a copy.
	openTimeout = 5 * time.Minute
)

// Options are what a browser needs.
type Options struct {
	Catalog  *catalog.Catalog
	Media    *mediaset.Set
	Memory   *budget.Share // Memory is for the caches of open copies.
	Log      *slog.Logger
	Registry prometheus.Registerer
}

// Browser opens copies. Its methods may be called concurrently.
type Browser struct {
	opts  Options
	read  prometheus.Counter
	slots chan struct{} // slots holds a token for each open copy.

	life    context.Context // life ends with Run.
	endLife context.CancelFunc
	openers sync.WaitGroup

	mu    sync.Mutex
	names map[nameKey]*entry
}

type nameKey struct {
	atoll.CopyName
	added int64 // added is when the remote was added, since another store may take its name.
}

// entry is a name that was used recently.
type entry struct {
	// Browser.mu guards these.
	openers int
	used    time.Time

	lock   chan struct{} // lock holds a token while an opener uses the fields below.
	choice choice
	view   *mediaset.View
}

// New returns a browser. The set of media closes the copies that are open when the server stops.
func New(o Options) *Browser {
	read := prometheus.NewCounter(prometheus.CounterOpts{Name: "atoll_remote_browse_bytes_total", Help: "Bytes read from stores to open and read copies without a restore."})
	o.Registry.MustRegister(read)
	life, endLife := context.WithCancel(context.Background())
	slots := make(chan struct{}, max(o.Memory.Ceiling()/remote.MinReadCache, minOpen))
	return &Browser{opts: o, slots: slots, life: life, endLife: endLife, read: read, names: map[nameKey]*entry{}}
}

// Run closes unused copies until ctx ends. Then it cancels the openings and waits for them.
func (b *Browser) Run(ctx context.Context) {
	for now := range retry.Every(ctx, keepOpen/6) {
		b.evict(now)
	}
	b.mu.Lock()
	b.endLife()
	b.mu.Unlock()
	b.openers.Wait()
}

// Open implements route.Copies. An opening continues after ctx ends, so that the next call can share it.
func (b *Browser) Open(ctx context.Context, name atoll.CopyName, kind catalog.MediumKind) (*mediaset.View, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	remote, err := b.opts.Catalog.Remote(ctx, name.Remote)
	if err != nil {
		return nil, err
	}
	e, err := b.enter(nameKey{name, remote.Created.UnixNano()})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	select {
	case e.lock <- struct{}{}:
	case <-ctx.Done():
		b.leave(e)
		return nil, errStillOpening(name)
	}
	type result struct {
		view *mediaset.View
		err  error
	}
	done := make(chan result)
	go func() { // Run waits for the call of leave.
		defer b.leave(e)
		view, err := b.open(e, remote, name, kind)
		<-e.lock
		select {
		case done <- result{view, err}:
		case <-ctx.Done():
			if err == nil {
				view.Release()
			} else {
				b.opts.Log.Info("copy not opened", "copy", name.String(), "err", err)
			}
		}
	}()
	select {
	case r := <-done:
		return r.view, r.err
	case <-ctx.Done():
		return nil, errStillOpening(name)
	}
}

func errStillOpening(name atoll.CopyName) error {
	return fmt.Errorf("%s is still being opened; try again: %w", name, atoll.ErrTimeout)
}

// open returns a view, and keeps it in e too. The caller holds e.lock.
func (b *Browser) open(e *entry, remote catalog.Remote, name atoll.CopyName, kind catalog.MediumKind) (_ *mediaset.View, err error) {
	ctx, cancel := context.WithTimeout(b.life, openTimeout)
	defer cancel()
	if !e.choice.current(b.opts.Catalog.State(), remote.Name) {
		if e.choice, err = b.choose(ctx, remote, name); err != nil {
			return nil, err
		}
	}
	rec, err := recordOf(remote, e.choice.Copy)
	if err == nil {
		err = naming.RequireKind(rec, kind)
	}
	if err != nil {
		return nil, err
	}
	view, err := b.opts.Media.ViewPages(ctx, rec.ID, func() (mediaset.Pages, error) { return b.openPages(ctx, remote, e.choice.Copy, rec) })
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	if view != e.view { // A slow opening must not outlast its own choice.
		e.choice.expires = time.Now().Add(choiceTime)
	}
	view.Retain()
	if e.view != nil {
		e.view.Release()
	}
	e.view = view
	return view, nil
}

// takeSlot admits one more open copy. At the limit, it closes those that no client has.
func (b *Browser) takeSlot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeWait)
	defer cancel()
	for ctx.Err() == nil {
		if len(b.slots) == cap(b.slots) {
			b.evict(time.Now().Add(keepOpen))
		}
		select {
		case b.slots <- struct{}{}:
			return nil
		case <-time.After(closeWait / 50): // Copies that were being opened may be idle by now.
		case <-ctx.Done():
		}
	}
	return api.WithHint(fmt.Errorf("this server has memory for %d open copies, and clients use them all: %w", cap(b.slots), atoll.ErrUnavailable),
		"close another copy, or raise --memory")
}

func (b *Browser) enter(key nameKey) (*entry, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.life.Err() != nil {
		return nil, fmt.Errorf("the server is stopping: %w", atoll.ErrClosed)
	}
	e := b.names[key]
	if e == nil {
		if len(b.names) >= maxNames {
			return nil, fmt.Errorf("too many copies are being opened: %w", atoll.ErrBusy)
		}
		e = &entry{lock: make(chan struct{}, 1)}
		b.names[key] = e
	}
	e.openers++
	b.openers.Add(1)
	return e, nil
}

func (b *Browser) leave(e *entry) {
	defer b.openers.Done()
	now := time.Now()
	b.mu.Lock()
	e.openers, e.used = e.openers-1, now
	b.mu.Unlock()
	b.evict(now)
}

// evict forgets the names that are too old or too many. Their copies close when no client has them.
func (b *Browser) evict(now time.Time) {
	var views []*mediaset.View
	b.mu.Lock()
	kept := 0
	newestFirst := func(x, y nameKey) int { return b.names[y].used.Compare(b.names[x].used) }
	for _, key := range slices.SortedFunc(maps.Keys(b.names), newestFirst) {
		switch e := b.names[key]; {
		case e.openers > 0:
		case e.view == nil:
			delete(b.names, key)
		case kept < maxIdle && now.Sub(e.used) < keepOpen:
			kept++
		default:
			views = append(views, e.view)
			delete(b.names, key)
		}
	}
	b.mu.Unlock()
	for _, view := range views {
		view.Release()
	}
}
