package volume

import (
	"context"
	"fmt"
	"sort"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// rangeLock serialises work on overlapping ranges of pages, in the order of
// arrival. Uncontended locking allocates nothing in steady state.
type rangeLock struct {
	mu      sync.Mutex
	held    []heldRange
	waiting []*rangeWaiter // oldest first
}

// pageRange is the pages [from, to).
type pageRange struct{ from, to pageNo }

func (a pageRange) overlaps(b pageRange) bool { return a.from < b.to && b.from < a.to }

// heldRange is what is held together: a range, or of that only the parts, in order.
type heldRange struct {
	pageRange
	parts []pageRange
}

func (h *heldRange) overlaps(r pageRange) bool {
	if h.parts == nil || !h.pageRange.overlaps(r) {
		return h.pageRange.overlaps(r)
	}
	i := sort.Search(len(h.parts), func(i int) bool { return h.parts[i].to > r.from })
	return i < len(h.parts) && h.parts[i].overlaps(r)
}

type rangeWaiter struct {
	pageRange
	ready chan struct{}
}

// lock waits until nothing that overlaps r is held or came before.
func (l *rangeLock) lock(ctx context.Context, r pageRange) error {
	l.mu.Lock()
	if !l.blocked(r, len(l.waiting)) {
		l.held = append(l.held, heldRange{r, nil})
		l.mu.Unlock()
		return nil
	}
	w := &rangeWaiter{r, make(chan struct{})}
	l.waiting = append(l.waiting, w)
	l.mu.Unlock()
	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, x := range l.waiting {
		if x == w {
			l.waiting = append(l.waiting[:i], l.waiting[i+1:]...)
			l.grant()
			return fmt.Errorf("wait for pages %d to %d: %w: %w", r.from, r.to, atoll.ErrTimeout, ctx.Err())
		}
	}
	return nil // granted in the same moment
}

// try locks ranges, which are in order and do not overlap, if all of them are free. unlock
// the range that they span.
func (l *rangeLock) try(parts []pageRange) (all pageRange, ok bool) {
	all = pageRange{parts[0].from, parts[len(parts)-1].to}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range parts {
		if l.blocked(r, len(l.waiting)) {
			return all, false
		}
	}
	l.held = append(l.held, heldRange{all, parts})
	return all, true
}

// unlock gives r back and lets in who waited for it.
func (l *rangeLock) unlock(r pageRange) {
	l.mu.Lock()
	for i := range l.held {
		if l.held[i].pageRange == r {
			l.held[i] = l.held[len(l.held)-1]
			l.held[len(l.held)-1].parts = nil
			l.held = l.held[:len(l.held)-1]
			break
		}
	}
	if len(l.waiting) > 0 {
		l.grant()
	}
	l.mu.Unlock()
}

// overlaps reports whether some page of r is held.
func (l *rangeLock) overlaps(r pageRange) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.blocked(r, 0)
}

// blocked reports whether r must wait for a held range or one of the first n
// that wait.
func (l *rangeLock) blocked(r pageRange, n int) bool {
	for i := range l.held {
		if l.held[i].overlaps(r) {
			return true
		}
	}
	for _, w := range l.waiting[:n] {
		if w.overlaps(r) {
			return true
		}
	}
	return false
}

func (l *rangeLock) grant() {
	for i := 0; i < len(l.waiting); {
		w := l.waiting[i]
		if l.blocked(w.pageRange, i) {
			i++
			continue
		}
		l.held = append(l.held, heldRange{w.pageRange, nil})
		l.waiting = append(l.waiting[:i], l.waiting[i+1:]...)
		close(w.ready)
	}
}
