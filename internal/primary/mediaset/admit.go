package mediaset

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Admit returns an error if the medium is receiving, or is reserved for an import other than staging.
func (o *Handle) Admit(staging string) error {
	o.set.mu.Lock()
	defer o.set.mu.Unlock()
	switch s := o.Import(); {
	case s == nil && staging != "":
		return fmt.Errorf("import %s to volume %q: %w", staging, o.name, atoll.ErrNotExist)
	case s != nil && (s.id != staging || !s.awaitsClient()):
		return api.WithHint(fmt.Errorf("volume %q has an import in progress: %w", o.name, atoll.ErrBusy), "wait until the import has finished")
	}
	return RefuseReceiving(o.medium.Info())
}

// AdmitToVersions is Admit for operations that leave the working state alone, and so are allowed in a mirror.
func (o *Handle) AdmitToVersions() error {
	if Mirrored(o.medium.Info()) {
		return nil
	}
	return o.Admit("")
}

// Receiving reports whether the working state of a medium is for a PageWriter only.
func Receiving(rec catalog.Medium) bool {
	return settings.Incomplete.Of(rec) != "" || settings.Mirror.Of(rec) != ""
}

// RefuseReceiving returns the error for a client that wants the working state of a receiving
// medium, and nil for any other medium.
func RefuseReceiving(rec catalog.Medium) error {
	if mirror := settings.Mirror.Of(rec); mirror != "" {
		return api.WithHint(fmt.Errorf("%s is a mirror: %w", naming.Called(rec), atoll.ErrReadOnly),
			fmt.Sprintf("clone it, or make it writable with %q", "atoll mirror promote "+mirror))
	}
	if source := settings.Incomplete.Of(rec); source != "" {
		return api.WithHint(fmt.Errorf("%s is incomplete: its restore from %s has not finished: %w", naming.Called(rec), source, atoll.ErrBusy),
			"wait for the restore; if it has failed, run it again or remove the medium")
	}
	return nil
}

// propImportLock is set while a MiMei import replaces a medium's working state. It is in the
// record so that it outlives the primary. Its value is the medium's name: MiMei finds media by
// name and could not unlock a renamed one.
const propImportLock = settings.ImportLock

// LeaveIfLocked releases a new handle, and returns ErrBusy, if an import has locked the
// working state. A handle that was opened before the lock was set ends with its engine.
func (s *EngineHandle) LeaveIfLocked() error {
	if s.Open == nil || !s.Open.importLocked() {
		return nil
	}
	s.Leave()
	return errImporting(s.Rec)
}

// importLocked reports whether an import has locked the working state.
func (o *Handle) importLocked() bool {
	rec := o.medium.Info()
	return propImportLock.Of(rec) == rec.Name
}

// AnyImportLocked reports whether a medium that is open here is locked.
func (v *Set) AnyImportLocked() bool {
	return slices.ContainsFunc(v.Handles(), func(o *Handle) bool { return o.importLocked() })
}
