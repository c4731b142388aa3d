package mediaset

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The open media are a cache, and this file makes it resistant to scans. An open medium is transient while only short
// tasks have used it, such as a snapshot, a listing or a check. Its first Acquire ends that, until it closes. Idle
// transient media are evicted first, and only a few of them stay open.
//
// For example, a server has memory for 128 media, and clients use 100. A schedule takes snapshots of 1,000 others. With
// Acquire, those would push out each medium whose client pauses. With AcquireTransient, they push out one another, and 16
// stay open.

// transientFraction says which fraction of budget.Pool.MaxMedia may be idle transient media.
const transientFraction = 8

// MaxTransient returns how many idle transient media stay open.
func (v *Set) MaxTransient() int { return v.opts.Memory.MaxMedia() / transientFraction }

// AcquireTransient is Acquire for a short task. Before it opens a medium, it closes the transient ones beyond MaxTransient.
func (v *Set) AcquireTransient(ctx context.Context, rec catalog.Medium) (*Handle, error) {
	if !v.Has(rec.ID) {
		v.trimTransient(ctx)
	}
	return v.acquireFor(ctx, rec, false)
}

type transientKey struct{}

// AsTransient returns a context under which Acquire is AcquireTransient, for work that opens media through a client's path.
func AsTransient(ctx context.Context) context.Context {
	return context.WithValue(ctx, transientKey{}, true)
}

// trimTransient makes space for one more transient medium, and waits for the closes.
func (v *Set) trimTransient(ctx context.Context) {
	v.mu.Lock()
	idle := slices.DeleteFunc(v.idleMedia(), func(o *Handle) bool { return o.acquired })
	v.mu.Unlock()
	var closing []*Handle
	for range len(idle) + 1 - v.MaxTransient() {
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
// returns the epoch, and otherwise 0. Each open raises the epoch, so the medium is as the caller left it for as long as
// its head has that one.
func (o *Handle) ReleaseAndClose() atoll.Epoch {
	v, stays := o.set, o.mustStayOpen()
	o.Release()
	v.mu.Lock()
	soleUser := !stays && o.users == 1 && o.refs == 0 && v.mu.open[o.id] == o
	if soleUser {
		o.unused = true
		v.remove(o)
	}
	v.mu.Unlock()
	if !soleUser || v.end(o) != nil { // end logs the error.
		return 0
	}
	return o.medium.Epoch()
}
