package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A file system or a database lies in a volume, and all that is done with versions
// is done with that. This file lets what lies there be at rest meanwhile.

// propKeyspace says of a new database whether each type has keys of its own: "split"
// or "unified", the default.
const propKeyspace = "keyspace"

// parseKind reads the kind of a medium; empty is a volume.
func parseKind(s string) (catalog.MediumKind, error) {
	switch k := catalog.MediumKind(cmp.Or(s, string(catalog.KindVolume))); k {
	case catalog.KindVolume, catalog.KindFS, catalog.KindDB:
		return k, nil
	}
	return "", fmt.Errorf("kind %q: want volume, fs or db: %w", s, atoll.ErrInvalid)
}

// kindName is what people call a kind.
func kindName(k catalog.MediumKind) string {
	switch k {
	case catalog.KindFS:
		return "file system"
	case catalog.KindDB:
		return "database"
	}
	return "volume"
}

// tenant is a file system or a database.
type tenant interface {
	// Err tells why it works no more, and has to be opened again.
	Err() error
	// Freeze makes what was acknowledged durable in the volume, and keeps changes
	// out while fn runs.
	Freeze(ctx context.Context, fn func(context.Context) error) error
	Check(ctx context.Context) error
	Close(ctx context.Context) error
	// Abort ends it without writing.
	Abort()
}

// inside is what lies in an open volume: nothing, or a tenant, which a restore
// replaces by another.
type inside struct {
	reopen func(context.Context) (tenant, error) // nil for plain volumes
	room   *allowance                            // nil for versions
	mu     sync.RWMutex                          // held while it is replaced
	tenant tenant
	ended  chan struct{} // closed when this tenant is
}

// open opens what rec says that vol holds.
func (i *inside) open(ctx context.Context, v *volumeSet, vol *volume.Volume, rec catalog.Medium) (err error) {
	if rec.Kind == catalog.KindVolume {
		return nil
	}
	i.reopen = func(ctx context.Context) (tenant, error) { return v.openTenant(ctx, vol, rec, i.room) }
	i.ended = make(chan struct{})
	i.tenant, err = i.reopen(ctx)
	return err
}

// openTenant opens the file system or database in a volume.
func (v *volumeSet) openTenant(ctx context.Context, vol *volume.Volume, rec catalog.Medium, room *allowance) (tenant, error) {
	log := v.s.log.With("medium", rec.ID)
	older := v.s.cat.State().Cluster.Level < 2
	switch rec.Kind {
	case catalog.KindFS:
		f, err := fs.Open(ctx, vol, fs.Options{
			Memory: v.files, Log: log, Older: older,
			Space: func() (total, free int64) {
				if room == nil {
					return v.s.holds(rec.Policy)
				}
				return room.room(v.s.holds(room.policy()))
			},
		})
		if err != nil {
			return nil, err
		}
		return f, nil
	case catalog.KindDB:
		d, err := db.Open(ctx, vol, db.Options{
			Split: rec.Props[propKeyspace] == "split", Version: vol.ReadOnly(), Older: older, Memory: v.databases, Log: log,
		})
		if err != nil {
			return nil, err // not d, which would be no nil as a tenant
		}
		return d, nil
	}
	return nil, fmt.Errorf("open %s %q: %w", kindName(rec.Kind), rec.Name, atoll.ErrUnsupported)
}

// holds is room for what is kept by a policy, once it is encoded if that says so.
func (s *Server) holds(p catalog.Policy) (total, free int64) {
	if !p.IsCoded() {
		return s.room(int64(max(p.Replicas, 1)))
	}
	total, free = s.room(int64(p.Data + p.Parity))
	return total * int64(p.Data), free * int64(p.Data)
}

// current returns the tenant, nil in a plain volume, and a channel that is closed
// when it has made way for another.
func (i *inside) current() (tenant, <-chan struct{}) {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.tenant, i.ended
}

// err tells why the tenant has to be opened again, nil if it need not.
func (i *inside) err() error {
	if t, _ := i.current(); t != nil {
		return t.Err()
	}
	return nil
}

// done tells what was done to the files of a file system, nil if it is none.
func (i *inside) done() []fs.Done {
	t, _ := i.current()
	if f, ok := t.(*fs.FS); ok {
		return f.Done()
	}
	return nil
}

func (i *inside) check(ctx context.Context) error {
	if t, _ := i.current(); t != nil {
		return t.Check(ctx)
	}
	return nil
}

// close ends the tenant for good.
func (i *inside) close(ctx context.Context) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.tenant == nil {
		return nil
	}
	defer close(i.ended)
	t := i.tenant
	i.tenant = nil
	if err := t.Err(); err != nil {
		t.Abort()
		return err
	}
	return t.Close(ctx)
}

// abort ends the tenant without writing.
func (i *inside) abort() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.tenant != nil {
		i.tenant.Abort()
		i.tenant = nil
		close(i.ended)
	}
}

// replace closes the tenant, runs fn, and opens what the volume holds then.
func (i *inside) replace(ctx context.Context, fn func(context.Context) error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.tenant == nil {
		return fn(ctx)
	}
	err := i.tenant.Close(ctx)
	close(i.ended)
	i.tenant, i.ended = nil, make(chan struct{})
	if err == nil {
		err = fn(ctx)
	}
	t, oerr := i.reopen(ctx)
	if oerr != nil {
		i.tenant = &broken{oerr}
		return errors.Join(err, oerr)
	}
	i.tenant = t
	return err
}

// broken stands for a tenant that could not be opened, until the volume is opened
// again.
type broken struct{ err error }

// Err implements tenant.
func (b *broken) Err() error { return b.err }

// Freeze implements tenant.
func (b *broken) Freeze(context.Context, func(context.Context) error) error { return b.err }

// Check implements tenant.
func (b *broken) Check(context.Context) error { return b.err }

// Close implements tenant.
func (b *broken) Close(context.Context) error { return nil }

// Abort implements tenant.
func (b *broken) Abort() {}

// stay is a gateway's use of what lies in a medium, or in a version of one.
type stay struct {
	tenant tenant
	// ended is closed when the tenant is, for instance because the medium was
	// restored: the gateway then ends this stay and begins another.
	ended <-chan struct{}
	rec   catalog.Medium
	leave func()
	open  *openVolume // nil for a version
}

// visit opens NAME, or NAME@VERSION to read, of a medium of the kind. Leave it when
// it is not needed any more.
func (v *volumeSet) visit(ctx context.Context, kind catalog.MediumKind, name string) (*stay, error) {
	medium, version, _ := splitName(name)
	rec, err := v.findAny(ctx, medium)
	if err == nil && rec.Kind != kind {
		err = fmt.Errorf("%q is not a %s but a %s: %w", medium, kindName(kind), kindName(rec.Kind), atoll.ErrInvalid)
	}
	if err != nil {
		return nil, err
	}
	if version != "" {
		dev, _, err := v.openVersion(ctx, rec, version)
		if err != nil {
			return nil, err
		}
		v.mu.Lock()
		w := v.mu.viewed[dev]
		v.mu.Unlock()
		if w == nil { // the server is stopping
			return nil, fmt.Errorf("open %s %q: %w", kindName(kind), name, atoll.ErrClosed)
		}
		return newStay(&w.inside, rec, name, func() { v.Release(dev) })
	}
	o, err := v.acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	s, err := newStay(&o.inside, rec, name, func() { v.release(o) })
	if err == nil {
		s.open = o
	}
	return s, err
}

// newStay begins a stay with the tenant of the moment. A restore or the server's end
// may just have taken it away.
func newStay(i *inside, rec catalog.Medium, name string, leave func()) (*stay, error) {
	t, ended := i.current()
	err := fmt.Errorf("it is being replaced or closed: %w", atoll.ErrBusy)
	if t != nil {
		err = t.Err() // a broken one always has one
	}
	if err != nil {
		leave()
		return nil, fmt.Errorf("open %s %q: %w", kindName(rec.Kind), name, err)
	}
	return &stay{tenant: t, ended: ended, rec: rec, leave: leave}, nil
}

// backUp makes versions of open media at one moment, to which hold belongs if it is
// not nil.
func backUp(ctx context.Context, open []*openVolume, opts []volume.BackupOptions, hold func(context.Context) error) (made []medium.Version, err error) {
	vols := make([]*volume.Volume, len(open))
	for i, o := range open {
		vols[i] = o.vol
	}
	order := slices.Clone(open) // that all take them in
	slices.SortFunc(order, func(a, b *openVolume) int { return cmp.Compare(a.id, b.id) })
	err = freeze(ctx, order, func(ctx context.Context) (err error) {
		made, err = volume.GroupWith(ctx, vols, opts, hold)
		return err
	})
	return made, err
}

// freeze runs fn while all tenants are at rest.
func freeze(ctx context.Context, open []*openVolume, fn func(context.Context) error) error {
	if len(open) == 0 {
		return fn(ctx)
	}
	i := &open[0].inside
	i.mu.RLock() // so that it stays the one
	defer i.mu.RUnlock()
	next := func(ctx context.Context) error { return freeze(ctx, open[1:], fn) }
	if i.tenant == nil {
		return next(ctx)
	}
	return i.tenant.Freeze(ctx, next)
}

// backup makes a version of the medium.
func (o *openVolume) backup(ctx context.Context, opts volume.BackupOptions) (medium.Version, error) {
	made, err := backUp(ctx, []*openVolume{o}, []volume.BackupOptions{opts}, nil)
	if err != nil {
		return medium.Version{}, err
	}
	return made[0], nil
}

// restore makes a version the medium's present state.
func (o *openVolume) restore(ctx context.Context, number uint64) error {
	return o.inside.replace(ctx, func(ctx context.Context) error { return o.vol.Restore(ctx, number) })
}
