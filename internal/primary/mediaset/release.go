package mediaset

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// releaseClosed gives up the media whose close has failed. While a head names this server, nobody can
// delete the medium, or seal its segments for a repair.
func (v *Set) releaseClosed(ctx context.Context) {
	for id, epoch := range v.unreleased.Range {
		h, err := v.cat.Head(ctx, id.(atoll.MediumID))
		if err == nil && h.Epoch == epoch && h.Process == v.session().ID() {
			h.Process, h.Clean = atoll.UUID{}, false
			_, err = v.cat.SwapHead(ctx, h)
		}
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			v.log.Debug("closed medium not released; retrying", "medium", id, "err", err)
			return
		}
		v.unreleased.CompareAndDelete(id, epoch)
	}
}
