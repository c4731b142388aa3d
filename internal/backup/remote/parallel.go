package remote

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// pieceRequests is how many reads of a Source, or writes to a Sink, one worker has under way.
const pieceRequests = 8

// inParallel calls fn for 0 to n-1 in that many workers, until one fails. Each worker has a State.
func inParallel[State any](ctx context.Context, workers, n int, fn func(ctx context.Context, state *State, i int) error) error {
	if n == 1 {
		return fn(ctx, new(State), 0)
	}
	group, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range min(workers, n) {
		group.Go(func() error {
			var state State
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := fn(ctx, &state, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// forEach is inParallel over a list, without state.
func forEach[T any](ctx context.Context, workers int, list []T, fn func(context.Context, T) error) error {
	return inParallel(ctx, workers, len(list), func(ctx context.Context, _ *struct{}, i int) error { return fn(ctx, list[i]) })
}

// meter adds up progress and reports it.
type meter struct {
	report func(Progress) // report may be nil.

	mu  sync.Mutex
	sum Progress
}

func (m *meter) add(p Progress) {
	if m.report == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sum.Done += p.Done
	m.sum.Total += p.Total
	m.sum.Transferred += p.Transferred
	m.report(Progress{m.sum.Done, max(m.sum.Done, m.sum.Total), m.sum.Transferred})
}
