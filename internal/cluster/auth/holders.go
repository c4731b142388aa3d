package auth

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// reviewEvery is how often a server reviews the rights that are held there.
	reviewEvery = time.Second
	// sweepSize is how many bases a review reads again although no change of them was reported.
	sweepSize = 256
)

// records is the part of the catalog that a review needs.
type records interface {
	ReadFacts(context.Context, []catalog.Basis) (map[catalog.Basis]catalog.Facts, error)
	WatchBases(ctx context.Context, begun func(), changed func(catalog.Basis)) error
}

// holder is a connection, session or the like that keeps a right.
type holder struct {
	check func(catalog.Facts) error
	end   func(cause error)
}

// group is all holders whose rights rest on the same records.
type group struct {
	basis   catalog.Basis
	holders list.List // Its elements are *holder.
	stale   bool      // The next review must check the group.
	expires time.Time // Its access key expires then, if ever. No watch reports that.
}

// holders reviews all rights that are held at a server (AU1 to AU4). Up to sweep groups, each review reads the records
// of all. Beyond that a watch reports which have changed, and the others take turns.
type holders struct {
	records records
	sweep   int

	mu      sync.Mutex // mu guards the following fields and the groups, and is held for memory work only.
	queue   list.List  // It has each *group, and first the one that was reviewed longest ago.
	groups  map[catalog.Basis]*list.Element
	changed map[catalog.Basis]bool // These records have changed since the last review. It is nil without a watch.
}

func newHolders(r records) *holders {
	return &holders{records: r, sweep: sweepSize, groups: map[catalog.Basis]*list.Element{}}
}

// Hold registers whatever keeps a right, and calls end in a goroutine if that is lost before release is called. The
// right may be of any age, because the next review checks it. release may be called repeatedly, and does not wait
// for end.
func (l *Service) Hold(r Right, end func()) (release func()) {
	if r == (Right{}) {
		return func() {}
	}
	return l.HoldWhile(r.basis(), func(f catalog.Facts) error {
		if r.token != "" && !l.Tokens.TokenWorks(r.token) {
			return errTokenEnded
		}
		return r.check(f)
	}, func(error) { end() })
}

// HoldWhile is Hold for a gateway with rules of its own. The right lasts while check returns nil for the records of
// basis, and end gets its error. check must not wait, and must pass a user's record to Admit.
func (l *Service) HoldWhile(basis catalog.Basis, check func(catalog.Facts) error, end func(cause error)) (release func()) {
	return l.holders.add(basis, &holder{check, end})
}

// Review ends the rights that are lost, until ctx ends.
func (l *Service) Review(ctx context.Context) { l.holders.run(ctx) }

func (all *holders) add(basis catalog.Basis, h *holder) (release func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	place := all.groups[basis]
	if place == nil {
		place = all.queue.PushBack(&group{basis: basis})
		all.groups[basis] = place
	}
	g := place.Value.(*group)
	g.stale = true
	member := g.holders.PushBack(h)
	return func() { all.remove(g, member) }
}

// remove reports whether the holder was still registered.
func (all *holders) remove(g *group, member *list.Element) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	before := g.holders.Len()
	g.holders.Remove(member)
	removed := g.holders.Len() < before
	if removed && g.holders.Len() == 0 {
		all.queue.Remove(all.groups[g.basis])
		delete(all.groups, g.basis)
	}
	return removed
}

func (all *holders) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var watching atomic.Bool
	for range retry.Every(ctx, reviewEvery) {
		if all.countGroups() > all.sweep && watching.CompareAndSwap(false, true) {
			wg.Go(func() {
				defer watching.Store(false)
				all.watch(ctx)
			})
		}
		for _, end := range all.review(ctx) {
			wg.Go(end)
		}
	}
}

func (all *holders) countGroups() int {
	all.mu.Lock()
	defer all.mu.Unlock()
	return len(all.groups)
}

// watch collects changes until the catalog's watch ends. Without one each review reads everything, so its error costs
// only time.
func (all *holders) watch(ctx context.Context) {
	_ = all.records.WatchBases(ctx, func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		all.changed = map[catalog.Basis]bool{}
		for place := all.queue.Front(); place != nil; place = place.Next() { // The watch does not report what preceded it.
			place.Value.(*group).stale = true
		}
	}, func(part catalog.Basis) {
		all.mu.Lock()
		defer all.mu.Unlock()
		all.changed[part] = true
	})
	all.mu.Lock()
	defer all.mu.Unlock()
	all.changed = nil
}

// dueGroup is a group with the holders that it had before a review read its records (AU2).
type dueGroup struct {
	*group
	members []*list.Element
}

// due returns the groups that the present review must check.
func (all *holders) due() (due []dueGroup) {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := time.Now()
	reported := func(part catalog.Basis) bool { return part != catalog.Basis{} && all.changed[part] }
	for i, place := 0, all.queue.Front(); place != nil; i, place = i+1, place.Next() {
		g := place.Value.(*group)
		parts := g.basis.Parts()
		expired := !g.expires.IsZero() && !now.Before(g.expires)
		if i >= all.sweep && all.changed != nil && !g.stale && !expired && !slices.ContainsFunc(parts[:], reported) {
			continue
		}
		v := dueGroup{g, make([]*list.Element, 0, g.holders.Len())}
		for member := g.holders.Front(); member != nil; member = member.Next() {
			v.members = append(v.members, member)
		}
		g.stale, due = false, append(due, v)
	}
	for _, v := range due {
		all.queue.MoveToBack(all.groups[v.basis])
	}
	clear(all.changed)
	return due
}

// review unregisters the holders whose rights are lost, and returns the functions that end them.
func (all *holders) review(ctx context.Context) (ends []func()) {
	due := all.due()
	if len(due) == 0 {
		return nil
	}
	bases := make([]catalog.Basis, len(due))
	for i, v := range due {
		bases[i] = v.basis
	}
	facts, _ := all.records.ReadFacts(ctx, bases) // The health monitor reports a catalog that fails.
	for _, v := range due {
		f, known := facts[v.basis]
		all.mu.Lock()
		v.stale = v.stale || !known
		if f.AccessKey != nil {
			v.expires = f.AccessKey.Expires
		}
		all.mu.Unlock()
		if !known { // The next review retries (AU3).
			continue
		}
		for _, member := range v.members {
			h := member.Value.(*holder)
			if cause := h.check(f); cause != nil && all.remove(v.group, member) {
				ends = append(ends, func() { h.end(cause) })
			}
		}
	}
	return ends
}
