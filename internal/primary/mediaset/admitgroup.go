package mediaset

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// groupWait is how long a group waits for others that hold many media open.
const groupWait = 10 * time.Second

// AdmitGroup reserves memory for a snapshot of several media, which holds them all open, so that none can be evicted. It
// waits until those that are closed now fit beside the media of other such snapshots, and returns ErrTooLarge if they
// never can. The caller calls release when it has released the media.
func (v *Set) AdmitGroup(ctx context.Context, recs []catalog.Medium) (release func(), err error) {
	var closed, weight int64
	for _, rec := range recs {
		if !v.Has(rec.ID) {
			closed, weight = closed+1, weight+1
			if rec.Kind != catalog.KindVolume { // An engine takes as much memory again.
				weight++
			}
		}
	}
	if closed < 2 {
		return func() {}, nil
	}
	if limit := int64(v.opts.Memory.MaxMedia()); weight > limit {
		err := fmt.Errorf("a snapshot would open %d media at once, and this server has memory for %d volumes or %d file systems and databases: %w",
			closed, limit, limit/2, atoll.ErrTooLarge)
		return nil, api.WithHint(err, "name fewer media, or raise --memory")
	}
	ctx, cancel := context.WithTimeout(ctx, groupWait)
	defer cancel()
	if v.groups.Acquire(ctx, weight) != nil {
		return nil, fmt.Errorf("open %d media for a snapshot: other snapshots hold too many: %w", closed, atoll.ErrUnavailable)
	}
	return func() { v.groups.Release(weight) }, nil
}
