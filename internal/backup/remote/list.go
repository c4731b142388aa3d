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
	stored = slices.DeleteFunc(stored, storedCopy.hidden)
	copies := make([]Copy, len(stored))
	for i, c := range stored {
		copies[i] = c.describe(damaged)
	}
	return copies, nil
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
	return r.store.Delete(ctx, parsed.name(stageCopy))
}
