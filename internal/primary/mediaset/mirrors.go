package mediaset

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Whoever names a mirrored medium without a version reads the version of its mirror's current
// snapshot. One catalog record has those of all media of the mirror, so they advance together.

// maxMirrorRaces is how often a reader looks again because a newer snapshot has replaced its own.
const maxMirrorRaces = 4

// Mirrored reports whether a medium is read-only because it follows another cluster.
func Mirrored(rec catalog.Medium) bool { return settings.Mirror.Of(rec) != "" }

// MirrorVersion returns the number of the version that readers of a mirrored medium get.
func MirrorVersion(ctx context.Context, cat *catalog.Catalog, rec catalog.Medium) (uint64, error) {
	m, err := cat.Mirror(ctx, settings.Mirror.Of(rec))
	if errors.Is(err, atoll.ErrNotExist) { // ErrNotExist would make some gateways create the medium.
		return 0, api.WithHint(fmt.Errorf("%s belongs to no mirror and has no data: %w", naming.Called(rec), atoll.ErrUnavailable), "remove it")
	}
	if err != nil {
		return 0, err
	}
	hint := fmt.Sprintf("retry; %q shows how far it is", "atoll mirror ls "+m.Name)
	if m.Role != catalog.MirrorFollower && m.Role != catalog.MirrorPromoting {
		return 0, api.WithHint(fmt.Errorf("%s is changing its role in mirror %q: %w", naming.Called(rec), m.Name, atoll.ErrBusy), hint)
	}
	number := m.VersionOf(m.Current(), rec.ID)
	if number == 0 {
		return 0, api.WithHint(fmt.Errorf("%s has not received its first version yet: %w", naming.Called(rec), atoll.ErrBusy), hint)
	}
	return number, nil
}

// AtMirrorVersion calls open with the result of MirrorVersion, and again if that was replaced meanwhile.
func AtMirrorVersion[T any](ctx context.Context, v *Set, rec catalog.Medium, open func(number uint64) (T, error)) (out T, err error) {
	for range maxMirrorRaces {
		var number uint64
		if number, err = MirrorVersion(ctx, v.cat, rec); err != nil {
			return out, err
		}
		if out, err = open(number); !errors.Is(err, atoll.ErrNotExist) {
			return out, err
		}
	}
	return out, fmt.Errorf("the current version of %s is missing: %v: %w", naming.Called(rec), err, atoll.ErrUnavailable)
}

// openMirror opens the current version of a mirrored file system or database. The handle keeps that
// version while the mirror follows, and ends when the medium becomes writable.
func (v *Set) openMirror(ctx context.Context, rec catalog.Medium) (*EngineHandle, error) {
	version, err := AtMirrorVersion(ctx, v, rec, func(number uint64) (*EngineHandle, error) {
		return v.OpenEngine(ctx, rec, strconv.FormatUint(number, 10))
	})
	if err != nil {
		return nil, err
	}
	watching, end := context.WithCancel(context.Background())
	h := *version
	h.Ended, h.Leave = watching.Done(), func() {
		end()
		version.Leave()
	}
	go func() { // It ends with the handle or its engine, and so may outlive the set's own goroutines.
		defer end()
		for changed := v.cat.Changed(); v.follows(watching, settings.Mirror.Of(rec)); changed = v.cat.Changed() {
			select {
			case <-changed:
			case <-version.Ended:
				return
			case <-watching.Done():
				return
			}
		}
	}()
	return &h, nil
}

// follows returns false if a mirror is known to have been promoted or removed.
func (v *Set) follows(ctx context.Context, mirror string) bool {
	if v.cat.State().Mirrors[mirror].Role == catalog.MirrorFollower {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	m, err := v.cat.Mirror(ctx, mirror) // The state may lag.
	if err != nil {
		return !errors.Is(err, atoll.ErrNotExist)
	}
	return m.Role == catalog.MirrorFollower || m.Role == catalog.MirrorPromoting
}

// FollowMirror opens the current version of a mirrored file system or database. The handle ends
// when a newer version arrives or the mirror is promoted. The gateway then reopens the medium.
func (v *Set) FollowMirror(ctx context.Context, rec catalog.Medium) (*EngineHandle, error) {
	return AtMirrorVersion(ctx, v, rec, func(number uint64) (*EngineHandle, error) {
		w, err := v.openUnshared(ctx, rec, number)
		if err != nil {
			return nil, err
		}
		watching, left := context.WithCancel(v.opening)
		v.wg.Go(func() {
			if v.awaitReplaced(watching, rec, number) {
				ctx, cancel := context.WithTimeout(v.closing, CloseTimeout)
				defer cancel()
				_ = w.slot.close(ctx) // A version has nothing to write.
			}
		})
		return newEngineHandle(&w.slot, rec, rec.Name, sync.OnceFunc(func() {
			left()
			w.Release()
		}))
	})
}

// openUnshared opens a version for one user, who may close its file system or database.
func (v *Set) openUnshared(ctx context.Context, rec catalog.Medium, number uint64) (*View, error) {
	view, err := medium.OpenView(ctx, v.MediumOptions(), rec.ID, medium.VersionSpec{Number: number})
	if err != nil {
		return nil, err
	}
	w, err := v.newView(ctx, viewKey{rec.ID, number}, view)
	if err != nil {
		return nil, errors.Join(err, view.Close(ctx))
	}
	v.mu.Lock()
	closed := v.mu.closed
	if !closed {
		w.refs, v.mu.viewed[w] = 1, true
	}
	v.mu.Unlock()
	if closed {
		return nil, errors.Join(fmt.Errorf("open %s: %w", naming.Called(rec), atoll.ErrClosed), v.endView(w))
	}
	return w, nil
}

// awaitReplaced returns true when a version is not the one to read any more, and false when ctx ends.
func (v *Set) awaitReplaced(ctx context.Context, rec catalog.Medium, number uint64) bool {
	for {
		changed := v.cat.Changed()
		m := v.cat.State().Mirrors[settings.Mirror.Of(rec)]
		if m.Role != catalog.MirrorFollower || m.VersionOf(m.Current(), rec.ID) != number {
			// The state may be older than the record that gave the number.
			if now, err := MirrorVersion(ctx, v.cat, rec); ctx.Err() == nil && (err != nil || now != number) {
				return true
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
