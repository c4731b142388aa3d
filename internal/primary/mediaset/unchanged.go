package mediaset

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Unchanged reports whether nothing was written since a version. It compares maps or indexes, and reads no data.
func (o *Handle) Unchanged(ctx context.Context, base medium.Version) (same bool, err error) {
	if base.Hidden() || base.Size != o.volume.Size() {
		return false, nil
	}
	if kind := o.medium.Info().Kind; kind != catalog.KindVolume { // An engine writes pages of its own, for example when it closes.
		return o.sameContents(ctx, kind, base.Number)
	}
	same = true
	err = o.volume.Diff(ctx, base.Number, 0, 0, base.Size, func(int64, int64, bool) bool {
		same = false
		return false
	})
	return same && err == nil, err
}

func (o *Handle) sameContents(ctx context.Context, kind catalog.MediumKind, number uint64) (bool, error) {
	var engines [2]Engine
	for i, name := range []string{fmt.Sprintf("%s@%d", o.Name(), number), o.Name()} {
		h, err := o.set.OpenEngineByName(AsTransient(ctx), kind, name)
		if err != nil {
			return false, err
		}
		defer h.Leave()
		engines[i] = h.Engine
	}
	if kind == catalog.KindFS {
		return fs.Same(ctx, engines[0].(*fs.FS), engines[1].(*fs.FS))
	}
	return db.Same(ctx, engines[0].(*db.DB), engines[1].(*db.DB))
}
