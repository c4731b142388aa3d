package budget

import (
	"context"
	"sync"
)

// Window bounds the memory of the requests that one user, such as a mount, has in flight. Busy windows divide their
// share equally, and each can always have its floor or one request. So a request waits only for those of its own window
// (B5). Its methods may be called concurrently. A nil Window has no limit.
type Window struct {
	share *Share
	floor int64
	head  chan struct{} // The first of the waiting requests has an element here.
	freed chan struct{} // Release wakes that request.

	mu      sync.Mutex // mu guards the fields below.
	used    int64
	waiting int
	part    *Part // part is nil while the floor is enough.
}

// NewWindow returns an empty window, or nil if s is nil. The share does not count a window that keeps to its floor.
func (s *Share) NewWindow(floor int64) *Window {
	if s == nil {
		return nil
	}
	return &Window{share: s, floor: floor, head: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
}

// Try counts n bytes if that needs no waiting.
func (w *Window) Try(n int64) bool {
	if w == nil {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiting == 0 && w.take(n)
}

// Take waits in order until n bytes fit or ctx ends, and reports whether they fit. It counts them in either case.
func (w *Window) Take(ctx context.Context, n int64) (fit bool) {
	if w.Try(n) {
		return true
	}
	w.change(0, 1)
	defer w.change(0, -1)
	if fit = w.await(ctx, n); !fit {
		w.Add(n)
	}
	return fit
}

func (w *Window) await(ctx context.Context, n int64) bool {
	select {
	case w.head <- struct{}{}:
		defer func() { <-w.head }()
	case <-ctx.Done():
		return false
	}
	for {
		w.mu.Lock()
		taken := w.take(n)
		w.mu.Unlock()
		if taken {
			return true
		}
		select {
		case <-w.freed:
		case <-ctx.Done():
			return false
		}
	}
}

// Add counts n bytes that are in use already.
func (w *Window) Add(n int64) {
	if w != nil {
		w.change(n, 0)
	}
}

// Release gives n bytes back.
func (w *Window) Release(n int64) {
	if w == nil {
		return
	}
	w.change(-n, 0)
	select {
	case w.freed <- struct{}{}:
	default:
	}
}

func (w *Window) change(bytes int64, waiting int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used, w.waiting = w.used+bytes, w.waiting+waiting
	w.account()
}

// take counts n bytes if they fit. mu is held.
func (w *Window) take(n int64) bool {
	if total := w.used + n; w.used > 0 && total > w.floor {
		s := w.share
		users, uncounted := s.Users(), n
		if w.part == nil {
			users, uncounted = users+1, total
		}
		if total > s.Limit()/users || s.Used()+uncounted > s.Limit() {
			return false
		}
	}
	w.used += n
	w.account()
	return true
}

// account tells the share what the window holds. A window that waits counts as busy, so that the others shrink. mu is held.
func (w *Window) account() {
	if w.used > w.floor || w.waiting > 0 {
		if w.part == nil {
			w.part = w.share.Join(nil)
		}
		w.part.Set(w.used)
	} else if w.part != nil {
		w.part.Leave()
		w.part = nil
	}
}
