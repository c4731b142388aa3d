package medium

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Parent returns the version that a clone began as, even if that or its medium was deleted. It has
// no pin of its own and is not closed: it lasts while v does, unless v's version is flattened.
func (v *View) Parent(ctx context.Context) (*View, error) {
	if v.line == nil {
		return nil, fmt.Errorf("medium %v is not a clone: %w", v.rec.ID, atoll.ErrInvalid)
	}
	rec, err := v.opts.Catalog.Medium(ctx, v.rec.Parent.Medium)
	if err != nil {
		return nil, err
	}
	p := &View{opts: v.opts, rec: rec, from: newForeign(v.opts, rec.ID), line: newLine(v.opts, rec)}
	if p.root, err = p.from.root(ctx, v.rec.Parent.Version); err != nil {
		return nil, err
	}
	st := p.State() // This is the manifest in which the root was just found.
	p.version = *st.Find(v.rec.Parent.Version)
	return p, nil
}
