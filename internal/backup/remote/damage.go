package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// isDamage reports whether an error from the store says that an object is lost or damaged, and not
// merely that it could not be reached.
func isDamage(err error) bool {
	return errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrCorrupt)
}

// damageError is a lost or damaged object that a copy needs. It is ErrCorrupt in either case.
type damageError struct {
	cause  error
	marker string // marker is the name of the object that records the damage.
}

func (e *damageError) Error() string { return e.cause.Error() }
func (e *damageError) Unwrap() error { return atoll.ErrCorrupt }

// asDamage returns a damageError if isDamage(err), and otherwise err.
func asDamage(err error, marker string) error {
	if isDamage(err) {
		return &damageError{err, marker}
	}
	return err
}

// damageOf returns the damageError in err, or nil. An error of a Source or Sink has none.
func damageOf(err error) *damageError {
	d, _ := errors.AsType[*damageError](err)
	return d
}

// markers is a set of the names under which damage is noted. A wrong one only makes a copy send more.
type markers map[string]bool

func (r *Remote) listMarkers(ctx context.Context, prefix string) (markers, error) {
	found := markers{}
	err := r.store.List(ctx, prefix, "", func(o objstore.Object) bool {
		found[o.Name] = true
		return true
	})
	return found, err
}

// packs returns the marked packs of a medium.
func (found markers) packs(m mediumDir) map[packID]bool {
	ids := map[packID]bool{}
	for name := range found {
		if f := hexFields(strings.TrimPrefix(name, m.under(damagePrefix)+"pack-")); len(f) == 2 {
			ids[packID{f[0], uint32(f[1])}] = true
		}
	}
	return ids
}

// anyRun reports whether one of the runs is marked.
func (found markers) anyRun(m mediumDir, runs []run) bool {
	for _, of := range runs {
		if found[m.runDamage(of.runID)] {
			return true
		}
	}
	return false
}

func (r *Remote) mark(ctx context.Context, marker string) error {
	return r.put(ctx, kindMarker, marker, nil)
}

// noteDamage notes the damage that a restore has met, if the store can be written. It returns
// ErrNotExist if the objects are missing because the copy was removed.
func (r *Remote) noteDamage(ctx context.Context, id copyID, found ...string) error {
	if there, err := r.exists(ctx, id.name(stageCopy)); err == nil && !there {
		return fmt.Errorf("it was removed meanwhile: %w", atoll.ErrNotExist)
	}
	if forEach(ctx, 1, append(found, id.damage()), r.mark) == nil {
		_ = r.noteCopies(ctx, id.medium) // The restore's own result matters more.
	}
	return nil
}

// FoundDamage reports whether an error is about a lost or damaged pack or index in the store, as
// opposed to an error of a Source or Sink.
func FoundDamage(err error) bool { return damageOf(err) != nil }
