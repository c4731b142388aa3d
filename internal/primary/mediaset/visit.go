package mediaset

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// visitFraction says which fraction of budget.Pool.MaxMedia may stay open only because of visits.
const visitFraction = 8

// MaxVisited returns how many idle media stay open that only Visit has used.
func (v *Set) MaxVisited() int { return v.opts.Memory.MaxMedia() / visitFraction }

// Visit is Acquire for a short task that no client follows, such as a snapshot or a listing. Before it opens a medium,
// it closes those that earlier visits have left beyond MaxVisited. A walk over all media thus displaces no client's.
func (v *Set) Visit(ctx context.Context, rec catalog.Medium) (*Handle, error) {
	if !v.Has(rec.ID) {
		v.closeVisited(ctx)
	}
	return v.acquireFor(ctx, rec, false)
}

type visitKey struct{}

// AsVisit returns a context under which Acquire is Visit, for work that opens media through a client's path.
func AsVisit(ctx context.Context) context.Context { return context.WithValue(ctx, visitKey{}, true) }

// closeVisited makes space for one more visited medium, and waits for the closes.
func (v *Set) closeVisited(ctx context.Context) {
	v.mu.Lock()
	idle := slices.DeleteFunc(v.idleMedia(), func(o *Handle) bool { return o.acquired })
	v.mu.Unlock()
	var closing []*Handle
	for range len(idle) + 1 - v.MaxVisited() {
		if o := v.evictAmong(idle); o != nil {
			closing = append(closing, o)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, evictionWait)
	defer cancel()
	for _, o := range closing {
		select {
		case <-o.ended:
		case <-ctx.Done():
		}
	}
}

// ReleaseAndClose is Release, and closes the medium if the caller has been its only user since it opened. It then
// returns the epoch, and otherwise 0. The medium is as the caller left it for as long as its head has that epoch.
func (o *Handle) ReleaseAndClose() atoll.Epoch {
	v, stays := o.set, o.mustStayOpen()
	o.Release()
	v.mu.Lock()
	alone := !stays && o.users == 1 && o.refs == 0 && v.mu.open[o.id] == o
	if alone {
		o.unused = true
		v.remove(o)
	}
	v.mu.Unlock()
	if !alone || v.end(o) != nil { // end logs the error.
		return 0
	}
	return o.medium.Epoch()
}

// groupWait is how long a group waits for others that hold many media open.
const groupWait = 10 * time.Second

// AdmitGroup waits until the closed ones of some media fit in memory together, beside those of other groups. It
// returns ErrTooLarge if they never can. The caller calls release when it has released the media.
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
