package naming

import (
	"cmp"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ParseKind reads the kind of a medium; empty is a volume.
func ParseKind(s string) (catalog.MediumKind, error) {
	switch k := catalog.MediumKind(cmp.Or(s, string(catalog.KindVolume))); k {
	case catalog.KindVolume, catalog.KindFS, catalog.KindDB:
		return k, nil
	}
	return "", fmt.Errorf("kind %q: want volume, fs or db: %w", s, atoll.ErrInvalid)
}

// KindName returns the name of a kind for use in messages.
func KindName(k catalog.MediumKind) string {
	switch k {
	case catalog.KindFS:
		return "file system"
	case catalog.KindDB:
		return "database"
	}
	return "volume"
}

// RequireKind returns ErrInvalid for a medium of another kind.
func RequireKind(rec catalog.Medium, kind catalog.MediumKind) error {
	if rec.Kind == kind {
		return nil
	}
	return fmt.Errorf("%q is not a %s but a %s: %w", rec.Name, KindName(kind), KindName(rec.Kind), atoll.ErrInvalid)
}
