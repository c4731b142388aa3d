package clienttest

import (
	"errors"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// MediumID looks a medium up in the catalog.
func MediumID(t *testing.T, s Server, name string) atoll.MediumID {
	t.Helper()
	rec, err := s.Env().Catalog.MediumByName(t.Context(), name)
	NoError(t, err)
	return rec.ID
}

// IsOpen reports whether a medium is open, or being opened, at a server.
func IsOpen(s Server, name string) bool {
	_, ok := Handle(s, name)
	return ok
}

// Has is IsOpen for a medium's id.
func Has(s Server, id atoll.MediumID) bool { return s.Media().Has(id) }

// CountOpen returns the number of media that are open at a server.
func CountOpen(s Server) int { return len(s.Media().Handles()) }

// CloseUnused closes a medium unless it is in use, and reports whether it is closed.
func CloseUnused(t *testing.T, s Server, id atoll.MediumID) bool {
	return s.Media().CloseID(t.Context(), id)
}

// Release ends the use of a device from OpenVolume or OpenExport.
func Release(s Server, dev nbd.Device) { export.Release(dev) }

// Hold uses a medium as a check does, which cannot follow a handover, until release is called.
func Hold(t *testing.T, s Server, name string) (h *mediaset.Handle, release func()) {
	t.Helper()
	rec, err := s.Env().Catalog.MediumByName(t.Context(), name)
	NoError(t, err)
	h, err = s.Media().Acquire(t.Context(), rec)
	NoError(t, err)
	return h, func() { h.Release() }
}

// OpenEngine opens a file system or database at a server, and keeps it open until release is called.
// The engine is a *fs.FS or a *db.DB.
func OpenEngine(t *testing.T, s Server, kind catalog.MediumKind, name string) (engine any, release func()) {
	t.Helper()
	h, err := s.Media().OpenEngineByName(t.Context(), kind, name)
	NoError(t, err)
	return h.Engine, h.Leave
}

// Handle returns the handle of a medium that is open at a server.
func Handle(s Server, name string) (*mediaset.Handle, bool) {
	list := s.Media().Handles()
	i := slices.IndexFunc(list, func(o *mediaset.Handle) bool { return o.Name() == name })
	if i < 0 {
		return nil, false
	}
	return list[i], true
}

// LoseCache ends a volume at its primary as a crash does.
func LoseCache(t *testing.T, primary Server, name string) {
	t.Helper()
	o, ok := Handle(primary, name)
	if !ok {
		t.Fatalf("%s is not open at its primary", name)
	}
	o.Medium().Doubt()
	o.Volume().Abort()
	o.Drop()
	<-o.Ended()
}

// TakeOver makes a server the primary of a medium, as if the present primary had died.
func TakeOver(t *testing.T, by Server, name string) {
	t.Helper()
	id := MediumID(t, by, name)
	Eventually(t, "the head is changed between two changes by its primary", func() bool {
		h, err := by.Env().Catalog.Head(t.Context(), id)
		if err == nil {
			h.Process, h.Clean = atoll.UUID{}, false
			_, err = by.Env().Catalog.SwapHead(t.Context(), h)
		}
		if err != nil && !errors.Is(err, atoll.ErrConflict) {
			t.Fatal(err)
		}
		return err == nil
	})
	if _, err := by.Env().Catalog.Acquire(t.Context(), id, by.Env().Session()); err != nil {
		t.Fatal(err)
	}
}
