package mediaset

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// explainUnverified records the outcome of an attempt to open a medium. If its replicas could not be verified,
// or were on removed nodes, explainUnverified adds a recovery hint to the error.
func (v *Set) explainUnverified(rec catalog.Medium, err error) error {
	var d *stream.DoubtError
	inDoubt := errors.As(err, &d)
	v.noteUnverified(rec, d)
	st := v.cat.State()
	unreadable := errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrUnreachable)
	if loss, lost := controller.LossOf(st, rec.ID); lost && unreadable && !(inDoubt && d.Forcible) {
		return api.WithHint(lossError{err, loss.Text}, loss.Fix)
	}
	if !inDoubt {
		return err
	}
	return api.WithHint(err, forceHint(st, rec.Name, d))
}

// lossError names a medium's loss in the place of the segment that happened to be read first.
type lossError struct {
	error
	text string
}

// Error implements error.
func (e lossError) Error() string { return e.text }

// Unwrap keeps the kind of the failure.
func (e lossError) Unwrap() error { return e.error }

// forceHint says what to do about a volume whose replicas could not be verified.
func forceHint(st *catalog.State, name string, d *stream.DoubtError) string {
	if d.Full {
		return controller.FixFullDisks
	}
	if d.Forcible && controller.OnlyRemovedAreMissing(st) {
		return fmt.Sprintf("the missing nodes were removed: %q opens it from the remaining replica", "atoll volume recover "+name)
	}
	hint := "start the servers of the missing nodes (\"atoll node ls\")"
	if d.Forcible {
		hint += fmt.Sprintf("; if none can come back: %q opens it from the remaining replica", "atoll volume recover "+name)
	} else {
		hint += "; if all are up, " + salvageHint(name)
	}
	return hint
}

// IsForced reports whether an operator has forced the recovery of a volume.
func (v *Set) IsForced(id atoll.MediumID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.forced[id]
}

// Force makes opens of a volume use forced recovery until the returned function is called.
func (v *Set) Force(id atoll.MediumID) (end func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.forced == nil {
		v.mu.forced = map[atoll.MediumID]bool{}
	}
	v.mu.forced[id] = true
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.mu.forced, id)
	}
}
