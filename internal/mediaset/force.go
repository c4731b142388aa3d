package mediaset

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/stream"
)

// doubt takes in the outcome of an attempt to open a medium. If it cannot be opened without
// an operator's word, it says so in the error.
func (v *Set) doubt(rec catalog.Medium, err error) error {
	var d *stream.DoubtError
	inDoubt := errors.As(err, &d)
	if v.noteDoubt(rec, d); !inDoubt {
		return err
	}
	return api.WithHint(err, forceHint(rec.Name, d.Forcible))
}

// forceHint says what to do about a volume whose copies are in doubt.
func forceHint(name string, forcible bool) string {
	hint := "start the servers of the missing nodes (\"atoll node ls\")"
	if forcible {
		hint += fmt.Sprintf("; if none can come back: %q opens it from the remaining replica", "atoll volume recover "+name)
	}
	return hint
}

// IsForced reports whether a volume is to be opened on an operator's word.
func (v *Set) IsForced(id atoll.MediumID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.forced[id]
}

// Force has a volume opened on an operator's word until the returned function is called.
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
