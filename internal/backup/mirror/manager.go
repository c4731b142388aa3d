package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// These are the bounds and the default of a mirror's interval.
const (
	MinInterval     = 10 * time.Second
	DefaultInterval = time.Minute
	maxInterval     = 30 * 24 * time.Hour
)

// Options are what a Manager needs.
type Options struct {
	Catalog  *catalog.Catalog
	Media    *mediaset.Set
	Router   *route.Router
	Policies *manage.Policies
	Versions *manage.Versions
	Remover  *manage.Remover
	Memory   *budget.Pool
	// Background paces the reading of pages for a follower.
	Background *qos.Background
	// Session returns the server's present session.
	Session func() *catalog.Session
	// Leads reports whether this server is the elected controller.
	Leads func() bool
	// Note records an event.
	Note func(context.Context, catalog.Event)
	Log  *slog.Logger
}

// Manager serves the API's calls about mirrors, and follows while its server leads. Its methods
// may be called concurrently.
type Manager struct {
	records
	opts    Options
	media   *mediaset.Set
	dialer  *dialer
	buckets *bucketAccess
	log     *slog.Logger

	receivers chan struct{}              // receivers holds a token for each stream of pages that arrives here.
	steps     keyedMutex[atoll.MediumID] // steps serializes the steps of each medium.
	offers    keyedMutex[string]         // offers serializes snapshots, by the mirror's ID.

	mu struct {
		sync.Mutex
		pending map[string]sighting // pending maps a mirror's name to the last snapshot that began to arrive here.
	}
}

// New returns a manager that does not follow yet.
func New(o Options) *Manager {
	g := &Manager{records: records{o.Catalog}, opts: o, media: o.Media, dialer: newDialer(o.Catalog), log: o.Log}
	g.buckets = &bucketAccess{records: g.records, ring: o.Media.MediumOptions().Keys, noteEvent: o.Note, log: o.Log}
	g.mu.pending = map[string]sighting{}
	g.receivers = make(chan struct{}, receiversIn(o.Memory.Share(budget.Mirrors).Ceiling()))
	return g
}

// records finds mirrors and their media in the catalog.
type records struct{ cat *catalog.Catalog }

// find reads a mirror's record. An id that is not empty must be its own.
func (rs records) find(ctx context.Context, name, id string) (catalog.Mirror, error) {
	m, err := rs.cat.Mirror(ctx, name)
	if err == nil && id != "" && m.ID != id {
		err = fmt.Errorf("mirror %q is another one of that name: %w", name, atoll.ErrNotExist)
	}
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, `"atoll mirror ls" lists the mirrors`)
	}
	return m, err
}

// member returns the record of a mirror's medium.
func (rs records) member(ctx context.Context, m catalog.Mirror, index int) (catalog.Medium, error) {
	if index < 0 || index >= len(m.Media) {
		return catalog.Medium{}, fmt.Errorf("medium %d of mirror %q, which has %d: %w", index, m.Name, len(m.Media), atoll.ErrInvalid)
	}
	rec, err := rs.cat.Medium(ctx, m.Media[index])
	if errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State != catalog.MediumLive {
		err = api.WithHint(fmt.Errorf("medium %v of mirror %q: %w", m.Media[index], m.Name, errMediumGone),
			fmt.Sprintf("run %q and create the mirror again", "atoll mirror rm "+m.Name))
	}
	return rec, err
}

var errMediumGone = fmt.Errorf("it is missing: %w", atoll.ErrUnavailable)

// remoteOf returns the remote under which the other cluster of a mirror was added.
func remoteOf(st *catalog.State, m catalog.Mirror) (found catalog.Remote, ok bool) {
	for _, r := range st.Remotes {
		isPeer := r.Kind == catalog.RemoteCluster && r.Identity == m.Peer
		if isPeer && (!ok || r.Created.After(found.Created)) {
			found, ok = r, true
		}
	}
	return found, ok
}

// describe returns a mirror's message.
func (g *Manager) describe(ctx context.Context, m catalog.Mirror) (*atollv1.Mirror, error) {
	remote, _ := remoteOf(g.cat.State(), m)
	out := &atollv1.Mirror{
		Name: m.Name, Id: m.ID, Role: string(m.Role), Peer: m.Peer, Remote: remote.Name, Interval: durationpb.New(m.Interval),
		Snapshot: m.Current().ID, ReceivedBytes: m.Bytes, PendingBytes: pendingBytes(m), Diverged: m.Diverged, Error: m.Error, Hint: m.Hint,
		Snapshots: snapshotIDs(m), Revision: revision(m),
	}
	if p, ok := m.Problem(); ok {
		out.Problem = &atollv1.Problem{Code: p.Code, Severity: string(p.Severity), Object: p.Object, Text: p.Text, Fix: p.Fix}
		if out.Error == "" { // A program may watch only these fields.
			out.Error, out.Hint = p.Text, p.Fix
		}
	}
	if !m.Copied.IsZero() {
		out.Copied = timestamppb.New(m.Copied)
	}
	for i, id := range m.Media {
		rec, err := g.member(ctx, m, i)
		if errors.Is(err, errMediumGone) {
			rec.Name = fmt.Sprintf("%v (missing)", id)
		} else if err != nil {
			return nil, err
		}
		out.Media = append(out.Media, rec.Name)
	}
	return out, nil
}

// describeNow reads the mirror's record again and describes it.
func (g *Manager) describeNow(ctx context.Context, m catalog.Mirror) (*atollv1.Mirror, error) {
	m, err := g.find(ctx, m.Name, m.ID)
	if err != nil {
		return nil, err
	}
	return g.describe(ctx, m)
}

func pendingBytes(m catalog.Mirror) (n int64) {
	if m.Pending != nil {
		for _, p := range m.Pending.Progress {
			n += p.Bytes
		}
	}
	return n
}

// ListMirrors implements MirrorService.
func (g *Manager) ListMirrors(ctx context.Context, r *atollv1.ListMirrorsRequest) (*atollv1.ListMirrorsResponse, error) {
	all := g.cat.State().Mirrors
	if r.Name != "" { // Another cluster decides by this answer, so it must not lag (MR5).
		m, err := g.find(ctx, r.Name, "")
		if err != nil {
			return nil, err
		}
		all = map[string]catalog.Mirror{m.Name: m}
	}
	out := &atollv1.ListMirrorsResponse{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		m, err := g.describe(ctx, all[name])
		if err != nil {
			return nil, err
		}
		out.Mirrors = append(out.Mirrors, m)
	}
	return out, nil
}

// UpdateMirror implements MirrorService.
func (g *Manager) UpdateMirror(ctx context.Context, r *atollv1.UpdateMirrorRequest) (*atollv1.Mirror, error) {
	interval := r.Interval.AsDuration()
	if err := checkInterval(interval); err != nil {
		return nil, err
	}
	m, err := g.find(ctx, r.Name, "")
	if err != nil {
		return nil, err
	}
	m, err = g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		m.Interval = interval
		return requireFollower(*m)
	})
	if err != nil {
		return nil, err
	}
	return g.describe(ctx, m)
}

func checkInterval(d time.Duration) error {
	if d < MinInterval || d > maxInterval {
		return fmt.Errorf("interval of %v: want %v to 30 days: %w", d, MinInterval, atoll.ErrInvalid)
	}
	return nil
}

// requireFollower refuses what only a follower can do.
func requireFollower(m catalog.Mirror) error {
	switch m.Role {
	case catalog.MirrorFollower:
		return nil
	case catalog.MirrorSource:
		return api.WithHint(fmt.Errorf("this cluster is the source of mirror %q: %w", m.Name, atoll.ErrInvalid),
			fmt.Sprintf("run the command in the other cluster, or %q here first", "atoll mirror demote "+m.Name))
	}
	return errChanging(m)
}

// errChanging refuses a command while another one changes the role.
func errChanging(m catalog.Mirror) error {
	verb := map[catalog.MirrorRole]string{catalog.MirrorPromoting: "promote", catalog.MirrorDemoting: "demote", catalog.MirrorRemoving: "rm"}[m.Role]
	return api.WithHint(fmt.Errorf("this cluster is %s mirror %q: %w", m.Role, m.Name, atoll.ErrBusy),
		fmt.Sprintf("wait for %q, or run it again", "atoll mirror "+verb+" "+m.Name))
}

// keyedMutex is a set of mutexes, one for each key. The zero value is ready for use.
type keyedMutex[K comparable] struct {
	mu   sync.Mutex
	held map[K]*keyLock
}

type keyLock struct {
	token chan struct{}
	users int
}

// take locks a key. Callers get the lock in order of arrival.
func (t *keyedMutex[K]) take(ctx context.Context, key K) (release func(), err error) {
	t.mu.Lock()
	if t.held == nil {
		t.held = map[K]*keyLock{}
	}
	x := t.held[key]
	if x == nil {
		x = &keyLock{token: make(chan struct{}, 1)}
		t.held[key] = x
	}
	x.users++
	t.mu.Unlock()
	leave := func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		x.users--
		if x.users == 0 {
			delete(t.held, key)
		}
	}
	select {
	case x.token <- struct{}{}:
		return func() { <-x.token; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, fmt.Errorf("wait for other work on the mirror: %w: %w", ctx.Err(), atoll.ErrTimeout)
	}
}
