package mediaset

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// viewKey names a version that is open for reading.
type viewKey struct {
	id     atoll.MediumID
	number uint64
}

// viewSource is what a View reads: a *medium.View, or Pages.
type viewSource interface {
	Info() catalog.Medium
	Version() medium.Version
	State() medium.State
	Valid() bool
	Close(context.Context) error
}

// View is a version that users of this server read. It needs no ownership;
// a pin keeps what it reads until it is closed, deleted or not.
type View struct {
	key  viewKey
	view viewSource
	vol  *volume.Volume
	set  *Set
	refs int // guarded by Set.mu

	slot EngineSlot // what lies in vol
}

// Volume returns the version's pages.
func (w *View) Volume() *volume.Volume { return w.vol }

// Version returns the version's number, and the medium's versions as of the opening.
func (w *View) Version() (uint64, medium.State) { return w.key.number, w.view.State() }

// Describe returns the medium's record and the version as of the opening.
func (w *View) Describe() (catalog.Medium, medium.Version) { return w.view.Info(), w.view.Version() }

// EngineHandle turns the caller's reference into one to the view's engine. It releases the view if it fails.
func (w *View) EngineHandle() (*EngineHandle, error) {
	rec := w.view.Info()
	return newEngineHandle(&w.slot, rec, rec.Name, w.Release)
}

// OpenView opens a version for reading, or shares the open one. It also returns the version's current description.
func (v *Set) OpenView(ctx context.Context, r catalog.Medium, version string) (*View, medium.Version, error) {
	spec, err := medium.ParseSpec(version)
	if err != nil {
		return nil, medium.Version{}, err
	}
	if err := v.AwaitVersions(ctx, r.ID); err != nil {
		return nil, medium.Version{}, err
	}
	view, err := medium.OpenView(ctx, v.MediumOptions(), r.ID, spec)
	if err != nil {
		return nil, medium.Version{}, fmt.Errorf("open %s@%s: %w", r.Name, version, err)
	}
	key := viewKey{r.ID, view.Version().Number}
	info := view.Version()
	if w := v.shareView(key); w != nil {
		_ = view.Close(ctx) // The session retries.
		return w, info, nil
	}
	w, err := v.newView(ctx, key, view)
	if err != nil {
		return nil, medium.Version{}, errors.Join(fmt.Errorf("open %s@%s: %w", r.Name, version, err), view.Close(ctx))
	}
	if w, err = v.addView(w); err != nil {
		return nil, medium.Version{}, fmt.Errorf("open %s@%s: %w", r.Name, version, err)
	}
	return w, info, nil
}

// addView adds a new view with one user, or closes it if the set is closed. If the set has a valid view of that
// version, it shares that view and then closes w. In the other order, that view's last user could leave in between.
func (v *Set) addView(w *View) (*View, error) {
	v.mu.Lock()
	if v.mu.closed {
		v.mu.Unlock()
		return nil, errors.Join(v.endView(w), atoll.ErrClosed)
	}
	if other := v.shareViewLocked(w.key); other != nil {
		v.mu.Unlock()
		_ = v.endView(w) // A pin that stays behind is removed later, and a lease expires.
		return other, nil
	}
	w.refs = 1
	v.mu.views[w.key], v.mu.viewed[w] = w, true // The last user of a replaced view closes it.
	v.mu.Unlock()
	return w, nil
}

// AwaitVersions waits until versions that were made here just now can be read by
// others.
func (v *Set) AwaitVersions(ctx context.Context, id atoll.MediumID) error {
	o := v.Lookup(id)
	if o == nil {
		return nil
	}
	return o.volume.Settled(ctx)
}

// newView opens the pages and the engine of a view.
func (v *Set) newView(ctx context.Context, key viewKey, view *medium.View) (*View, error) {
	return v.newViewOf(ctx, key, view, func(o volume.Options) (*volume.Volume, error) { return volume.OpenVersion(ctx, view, o) })
}

func (v *Set) newViewOf(ctx context.Context, key viewKey, view viewSource, open func(volume.Options) (*volume.Volume, error)) (*View, error) {
	if err := v.opts.Memory.Admit(); err != nil {
		return nil, err
	}
	vol, err := open(v.VolumeOptions(key.id))
	if err != nil {
		return nil, err
	}
	w := &View{set: v, key: key, view: view, vol: vol}
	w.slot.version = view.Version().Number
	if err := w.slot.open(ctx, v, vol, view.Info()); err != nil {
		return nil, errors.Join(err, vol.Close(ctx))
	}
	return w, nil
}

// shareView adds a user to a view that is open.
func (v *Set) shareView(key viewKey) *View {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.shareViewLocked(key)
}

func (v *Set) shareViewLocked(key viewKey) *View {
	w := v.mu.views[key]
	if w == nil || !w.view.Valid() {
		return nil
	}
	w.refs++
	return w
}

// Retain adds a user to a view that the caller has.
func (w *View) Retain() {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	w.refs++
}

// Release gives a view back; the last user closes it.
func (w *View) Release() {
	v := w.set
	v.mu.Lock()
	w.refs--
	last := w.refs == 0 && v.mu.viewed[w]
	if last {
		delete(v.mu.viewed, w)
		if v.mu.views[w.key] == w {
			delete(v.mu.views, w.key)
		}
	}
	closed := v.mu.closed
	v.mu.Unlock()
	if last && !closed {
		v.wg.Go(func() { _ = v.endView(w) })
	} else if last {
		_ = v.endView(w)
	}
}

// endView closes a view that is not in the set any more.
func (v *Set) endView(w *View) error {
	ctx, cancel := context.WithTimeout(v.closing, CloseTimeout)
	defer cancel()
	err := errors.Join(w.slot.close(ctx), w.vol.Close(ctx))
	return errors.Join(err, w.view.Close(ctx))
}

// DropViews forgets all views: the session is lost, and with it what kept their
// versions. The caller disconnects their users.
func (v *Set) DropViews() {
	v.mu.Lock()
	clear(v.mu.views)
	v.mu.Unlock()
}

// closeViews closes the views that are left when the server stops.
func (v *Set) closeViews() {
	v.mu.Lock()
	all := v.mu.viewed
	v.mu.viewed = map[*View]bool{}
	clear(v.mu.views)
	v.mu.Unlock()
	for w := range all {
		_ = v.endView(w)
	}
}

// CountViews counts the open views by kind.
func (v *Set) CountViews() map[catalog.MediumKind]int64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	views := map[catalog.MediumKind]int64{}
	for w := range v.mu.viewed {
		views[w.view.Info().Kind]++
	}
	return views
}
