package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/stream"
)

const (
	// outcomeGrace is how long an append is still waited for after its caller has
	// given up. Most end within it, which spares the volume a checkpoint.
	outcomeGrace = time.Second
	// maxUncertain is how many uncertain ranges are kept apart; more are merged.
	maxUncertain = 256
)

// uncertainPages lists the pages of writes and discards that failed, and so are not
// in the map, but may be in the log, where a replay would find them (V11). A
// checkpoint that begins after the failure puts the start of replay behind them.
type uncertainPages struct {
	some atomic.Bool // some is set while the list is not empty; every hot path reads it.

	mu       sync.Mutex
	list     []uncertainRange
	added    uint64        // added counts the ranges ever added.
	resolved chan struct{} // resolved is closed when ranges leave the list.
}

type uncertainRange struct {
	pageRange
	number uint64 // number is the value of added that includes this range.
}

func (u *uncertainPages) add(r pageRange) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.list) == maxUncertain {
		for _, o := range u.list {
			r = pageRange{min(r.from, o.from), max(r.to, o.to)}
		}
		u.list = u.list[:0]
	}
	if u.resolved == nil {
		u.resolved = make(chan struct{})
	}
	u.added++
	u.list = append(u.list, uncertainRange{r, u.added})
	u.some.Store(true)
}

// overlaps reports whether a page of r is uncertain.
func (u *uncertainPages) overlaps(r pageRange) bool { return u.pending(r) != nil }

// pending returns nil if no page of r is uncertain, else a channel that is closed
// when that may have changed.
func (u *uncertainPages) pending(r pageRange) <-chan struct{} {
	if !u.some.Load() {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, o := range u.list {
		if o.overlaps(r) {
			return u.resolved
		}
	}
	return nil
}

// count returns how many ranges were ever added.
func (u *uncertainPages) count() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.added
}

// resolve forgets the first count ranges ever added.
func (u *uncertainPages) resolve(count uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.list) == 0 {
		return
	}
	u.list = slices.DeleteFunc(u.list, func(o uncertainRange) bool { return o.number <= count })
	u.some.Store(len(u.list) > 0)
	close(u.resolved)
	u.resolved = make(chan struct{})
}

// outcome decides what became of an entry that changes the given pages and whose
// append returned err. Nil means that it is durable, and the caller puts it into the
// map. The caller still has the pages locked and is inside the gate.
func (v *Volume) outcome(ctx context.Context, e Entry, err error, pages ...pageRange) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, stream.ErrOutcomeUnknown) && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		grace, cancel := context.WithTimeout(v.ctx, outcomeGrace)
		defer cancel()
		err = e.Wait(grace)
	}
	if errors.Is(err, stream.ErrOutcomeUnknown) {
		for _, r := range pages {
			v.uncertain.add(r)
		}
		v.kickCheckpoint()
	}
	return err
}

// awaitCertain waits until a crash would leave the pages of r as the map has them.
func (v *Volume) awaitCertain(ctx context.Context, r pageRange) error {
	resolved := v.uncertain.pending(r)
	if resolved == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for ; resolved != nil; resolved = v.uncertain.pending(r) {
		select {
		case <-resolved:
		case <-v.ctx.Done():
			return atoll.ErrClosed
		case <-ctx.Done():
			return errUncertain
		}
	}
	return nil
}

var errUncertain = fmt.Errorf("the outcome of a failed write is not known yet: %w", atoll.ErrUnavailable)
