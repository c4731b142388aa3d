package mediaset

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// maxEvictions is how many media close for one that opens. It exceeds one, so that the set can shrink.
	maxEvictions = 2
	// idleFraction says which fraction of budget.Pool.MaxMedia may always stay open without users. Otherwise a few
	// buckets would evict each other at every request, on a server whose memory is taken by something else.
	idleFraction = 16
	// evictionWait is how long an open waits at most for closes that have fallen behind.
	evictionWait = 5 * time.Second
)

// OnMemoryShort registers a gateway that keeps media open between requests. release should give up those that
// were used least recently, and must not block.
func (v *Set) OnMemoryShort(release func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.short = append(v.mu.short, release)
}

// evict frees memory for a medium that is about to open: it closes the least recently used ones, if necessary.
func (v *Set) evict(ctx context.Context) {
	var last *Handle
	for range maxEvictions {
		last = cmp.Or(v.evictAmong(v.evictionCandidates()), last)
	}
	v.mu.Lock()
	behind := len(v.mu.ending) > maxParallelCloses
	v.mu.Unlock()
	if last == nil || !behind {
		return
	}
	select {
	case <-last.ended:
	case <-time.After(evictionWait):
	case <-ctx.Done():
	}
}

// evictAmong begins to close a medium and returns it, or nil. Media with background work come last.
func (v *Set) evictAmong(candidates []*Handle) *Handle {
	for _, working := range []bool{false, true} {
		for _, o := range candidates {
			if o.reorganizing() == working && !o.mustStayOpen() && v.removeUnused(o) {
				v.wg.Go(func() { _ = v.end(o) }) // end logs the error.
				return o
			}
		}
	}
	return nil
}

// evictionCandidates returns the media that may close, in the order of idleMedia, or none if memory
// suffices. If too few are without users, it asks the gateways to release some for the next call.
func (v *Set) evictionCandidates() []*Handle {
	limit, short := v.opts.Memory.MaxMedia(), v.opts.Memory.Short()
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.mu.open) <= limit && !short {
		return nil
	}
	idle, kept := v.idleMedia(), limit/idleFraction
	if len(idle) <= kept {
		for _, release := range v.mu.short {
			release()
		}
		return nil
	}
	return idle[:len(idle)-kept]
}

// idleMedia returns the media without users: the transient ones, and then the others, each with the
// least recently used first. v.mu is held.
func (v *Set) idleMedia() []*Handle {
	var transient, acquired []*Handle
	for _, o := range v.mu.open {
		switch {
		case o.refs > 0 || !o.usable() || o.Import() != nil:
		case o.acquired:
			acquired = append(acquired, o)
		default:
			transient = append(transient, o)
		}
	}
	byUse := func(a, b *Handle) int { return cmp.Or(a.idle.Compare(b.idle), cmp.Compare(a.id, b.id)) }
	slices.SortFunc(transient, byUse)
	slices.SortFunc(acquired, byUse)
	return append(transient, acquired...)
}

// removeUnused takes a medium out of the set, unless it has got a user or has left meanwhile.
func (v *Set) removeUnused(o *Handle) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if o.refs > 0 || o.Import() != nil || v.mu.open[o.id] != o {
		return false
	}
	o.unused = true
	v.remove(o)
	return true
}
