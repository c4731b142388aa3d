package mimei

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// seat keeps a visit, and makes a new one when that has ended: after a restore,
// or when another server had the medium meanwhile.
type seat struct {
	open func(context.Context) (*Visit, error)
	turn chan struct{} // one at a time opens
	gone chan struct{} // closed by leave
	conn atomic.Uint64 // conn is the listen.ConnID of the last take.
	mu   struct {
		sync.Mutex
		visit *Visit // nil while there is none
		left  bool   // for good
	}
}

func newSeat(open func(context.Context) (*Visit, error)) *seat {
	return &seat{open: open, turn: make(chan struct{}, 1), gone: make(chan struct{})}
}

// take returns the visit. It ends with its context.
func (t *seat) take(ctx context.Context) (*Visit, error) {
	t.conn.Store(uint64(listen.ConnOf(ctx)))
	if v, err := t.current(); v != nil || err != nil {
		return v, err
	}
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return nil, fmt.Errorf("wait until the medium is open: %w", atoll.ErrTimeout)
	}
	if v, err := t.current(); v != nil || err != nil {
		return v, err
	}
	v, err := t.open(ctx)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.left {
		v.Leave()
		return nil, atoll.ErrClosed
	}
	t.mu.visit = v
	return v, nil
}

// current returns the visit if it is of use; one that has ended it leaves.
func (t *seat) current() (*Visit, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.left {
		return nil, atoll.ErrClosed
	}
	v := t.mu.visit
	if v == nil {
		return nil, nil
	}
	if v.ended() {
		v.Leave()
		t.mu.visit = nil
		return nil, nil
	}
	return v, nil
}

// ended reports whether a visit is of no use any more.
func (v *Visit) ended() bool {
	select {
	case <-v.Ended:
		return true
	default:
		return v.DB != nil && v.DB.Err() != nil
	}
}

// over reports whether the seat was given up.
func (t *seat) over() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.left
}

// leave gives up the seat for good.
func (t *seat) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v := t.mu.visit; v != nil {
		v.Leave()
	}
	if !t.mu.left {
		close(t.gone)
	}
	t.mu.visit, t.mu.left = nil, true
}
