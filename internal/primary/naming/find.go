package naming

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// FindVolume returns the record of a volume by name, and refuses media of other kinds.
func FindVolume(ctx context.Context, cat *catalog.Catalog, name string) (catalog.Medium, error) {
	rec, err := Find(ctx, cat, name)
	if err == nil && rec.Kind != catalog.KindVolume {
		return rec, fmt.Errorf("%q is not a volume but a %s: %w", name, KindName(rec.Kind), atoll.ErrInvalid)
	}
	return rec, err
}

// Find returns the record of a medium of any kind by name.
func Find(ctx context.Context, cat *catalog.Catalog, name string) (catalog.Medium, error) {
	rec, err := cat.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		if e, derr := cat.Entry(ctx, name); derr == nil && e.Dir != nil {
			return rec, fmt.Errorf("%q is a directory, not a medium: %w", name, atoll.ErrInvalid)
		}
	}
	if errors.Is(err, atoll.ErrNotExist) {
		return rec, api.WithHint(fmt.Errorf("volume %q: %w", name, atoll.ErrNotExist), `"atoll ls" lists the media, "atoll trash ls" the removed ones`)
	}
	if err != nil {
		return rec, fmt.Errorf("volume %q: %w", name, err)
	}
	api.NoteKind(ctx, rec.Name, string(rec.Kind))
	return rec, nil
}

// AllMedia lists the volumes that can be opened: live ones, then those in the trash and deleted ones
// that clones need, both named by GoneName.
func AllMedia(ctx context.Context, cat *catalog.Catalog) ([]catalog.Medium, error) {
	var out []catalog.Medium
	err := cat.EachMedium(ctx, "", func(m catalog.Medium) { out = append(out, m) })
	if err != nil {
		return nil, err
	}
	trash, err := cat.Trashed(ctx, 0, 0)
	if err != nil {
		return nil, err
	}
	for _, m := range trash {
		out = append(out, GoneName(m))
	}
	for after := atoll.MediumID(0); ; {
		gone, err := cat.Deleting(ctx, after, 100)
		if err != nil {
			return nil, err
		}
		for _, m := range gone {
			after = m.ID
			if m.State == catalog.MediumDetached {
				out = append(out, GoneName(m))
			}
		}
		if len(gone) < 100 {
			return out, nil
		}
	}
}
