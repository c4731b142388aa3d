package medium

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The versions of a medium need only its manifest. This file serves them when the current state cannot be opened.

// ReadState returns the versions in a medium's manifest, without becoming its primary.
func ReadState(ctx context.Context, opts Options, id atoll.MediumID) (State, error) {
	k, err := newForeign(opts, id).current(ctx)
	if err != nil {
		return State{}, err
	}
	s := k.man.state()
	return s.clone(), nil
}

// Clone is like the function Clone, for the view's version. The view's pin keeps that until the clone has its own (M9).
func (v *View) Clone(ctx context.Context, rec catalog.Medium) (catalog.Medium, error) {
	rec.Kind, rec.Size = v.rec.Kind, cmp.Or(rec.Size, v.version.Size, v.rec.Size)
	if rec.Policy == (catalog.Policy{}) {
		rec.Policy = v.rec.Policy
	}
	for range maxLoads {
		h, err := v.opts.Catalog.Head(ctx, v.rec.ID)
		if err := cmp.Or(err, v.Serving(ctx)); err != nil {
			return catalog.Medium{}, fmt.Errorf("clone medium %v: %w", v.rec.ID, err)
		}
		made, err := v.opts.create(ctx, rec, func(rec catalog.Medium) (catalog.Medium, error) {
			return v.opts.Catalog.CreateClone(ctx, rec, v.rec.ID, v.version.Number, h.Epoch)
		})
		if !errors.Is(err, atoll.ErrFenced) { // Each attempt to open the medium raises its epoch.
			return made, err
		}
	}
	return catalog.Medium{}, fmt.Errorf("clone medium %v: its primary keeps changing: %w", v.rec.ID, atoll.ErrConflict)
}
