package remote

import (
	"context"
	"fmt"
	"slices"
)

// List returns the copies of a medium, or of all for "", each medium's oldest first.
func (r *Remote) List(ctx context.Context, medium string) ([]Copy, error) {
	place, err := r.locate(ctx, medium)
	if err != nil {
		return nil, fmt.Errorf("list copies: %w", err)
	}
	stored, err := r.loadCopies(ctx, place.under(refsPrefix))
	if err != nil {
		return nil, fmt.Errorf("list copies: %w", err)
	}
	damaged, err := r.listMarkers(ctx, place.familyUnder(damagePrefix))
	if err != nil {
		return nil, fmt.Errorf("list copies: %w", err)
	}
	return describeVisible(stored, damaged), nil
}

func describeVisible(stored []storedCopy, damaged markers) []Copy {
	stored = slices.DeleteFunc(stored, storedCopy.hidden)
	copies := make([]Copy, len(stored))
	for i, c := range stored {
		copies[i] = c.describe(damaged)
	}
	return copies
}

// ListInParts is List of all media for a caller that cannot hold them at once. Each function reads about size copies,
// with all of each medium's. It may be called again, and never returns a copy that was stored later.
func (r *Remote) ListInParts(ctx context.Context, size int) (parts []func(context.Context) ([]Copy, error), _ error) {
	refs, err := r.listCopies(ctx, refsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list copies: %w", err)
	}
	damaged, err := r.listMarkers(ctx, damagePrefix)
	if err != nil {
		return nil, fmt.Errorf("list copies: %w", err)
	}
	for len(refs) > 0 {
		n := min(size, len(refs))
		for n < len(refs) && refs[n].id.member() == refs[n-1].id.member() {
			n++
		}
		part := refs[:n]
		refs, parts = refs[n:], append(parts, func(ctx context.Context) ([]Copy, error) {
			stored, err := r.readCopies(ctx, part)
			if err != nil {
				return nil, fmt.Errorf("list copies: %w", err)
			}
			return describeVisible(stored, damaged), nil
		})
	}
	return parts, nil
}

// IDPrefix returns the MediumKey of a medium that is not a clone.
func (r *Remote) IDPrefix(medium string) string { return string(r.sealer.mediumDir(medium)) }

// Stat returns one copy.
func (r *Remote) Stat(ctx context.Context, id string) (Copy, error) {
	c, err := r.loadCopy(ctx, id)
	if err != nil {
		return Copy{}, err
	}
	damaged, err := r.listMarkers(ctx, c.id.medium.under(damagePrefix))
	if err != nil {
		return Copy{}, err
	}
	return c.describe(damaged), nil
}

// Forget removes a copy; Prune frees its space. It is no error if the copy is gone already.
func (r *Remote) Forget(ctx context.Context, id string) error {
	parsed, err := parseCopyID(id)
	if err != nil {
		return err
	}
	return r.removeCopy(ctx, parsed, func() error { return r.store.Delete(ctx, parsed.name(stageCopy)) })
}
