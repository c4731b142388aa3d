package ingest

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Info returns the medium's record as it was when the reader was opened.
func (r *PageReader) Info() catalog.Medium { return r.view.Info() }

// HasParent reports whether the version is one of a clone that had not been flattened.
func (r *PageReader) HasParent() bool { return r.Info().Parent != nil && !r.vol.Flat() }

// Parent opens the version that a clone began as, even if that or its medium was deleted. It can be
// read while r is open.
func (r *PageReader) Parent(ctx context.Context, media *mediaset.Set) (*PageReader, error) {
	view, err := r.view.Parent(ctx)
	if err != nil {
		return nil, err
	}
	p := &PageReader{view: view, borrowed: true}
	return p, p.openVolume(ctx, media)
}

// ChangesSinceParent is Changes with the version that a clone began as for a base.
func (r *PageReader) ChangesSinceParent(ctx context.Context, fn func(off, n int64, hole bool) bool) error {
	parent, err := r.view.Parent(ctx)
	if err != nil {
		return err
	}
	return r.vol.DiffRoot(ctx, parent.Root(), fn)
}

// Cloned returns the medium's versions that have clones, including deleted ones.
func (r *PageReader) Cloned(ctx context.Context, cat *catalog.Catalog) (cloned []medium.Version, _ error) {
	pins, err := cat.Pins(ctx, r.Info().ID)
	numbers := map[uint64]bool{}
	for _, p := range pins {
		numbers[p.Version] = numbers[p.Version] || p.Clone != 0
	}
	for _, v := range r.view.State().Versions {
		if numbers[v.Number] {
			cloned = append(cloned, v)
		}
	}
	return cloned, err
}

// ChangesSince is Changes with a base that cannot be pinned, because it or the medium was deleted. If the
// base's space is freed meanwhile, it fails with ErrNotExist.
func (r *PageReader) ChangesSince(ctx context.Context, base uint64, fn func(off, n int64, hole bool) bool) error {
	root, err := r.view.ReadRoot(ctx, base)
	if err != nil {
		return err
	}
	return r.vol.DiffRoot(ctx, root, fn)
}
