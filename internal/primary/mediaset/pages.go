package mediaset

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Pages is a version that is stored outside the cluster.
type Pages interface {
	volume.Pages
	Close(context.Context) error
}

// pagesSource is the viewSource of Pages, which need no session and have no other versions.
type pagesSource struct{ Pages }

func (pagesSource) Valid() bool         { return true }
func (pagesSource) State() medium.State { return medium.State{} }

// ViewPages shares the view that has an ID, or makes it of what open returns. The view closes its pages.
func (v *Set) ViewPages(ctx context.Context, id atoll.MediumID, open func() (Pages, error)) (*View, error) {
	key := viewKey{id: id} // No version of a medium has the number 0.
	if w := v.shareView(key); w != nil {
		return w, nil
	}
	pages, err := open()
	if err != nil {
		return nil, err
	}
	w, err := v.newViewOf(ctx, key, pagesSource{pages}, func(o volume.Options) (*volume.Volume, error) { return volume.OpenPages(ctx, pages, o) })
	if err != nil {
		return nil, errors.Join(err, pages.Close(ctx))
	}
	return v.addView(w)
}
