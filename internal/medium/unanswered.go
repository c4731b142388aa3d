package medium

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
)

// withoutUnanswered returns the head without the lane's segments whose registration reached the catalog, but whose
// reply was lost.
func (l *lane) withoutUnanswered(h catalog.Head) (_ catalog.Head, err error) {
	for _, u := range h.Unsealed {
		if u.Lane == l.id && u.Seg.Ordinal > l.given {
			if h, err = headAbandon(h, u.Seg); err != nil {
				break
			}
		}
	}
	return h, err
}

// abandonUnanswered applies withoutUnanswered for a lane that registers no further segment. Otherwise the
// segment would hold up the repair of its copyset.
func (m *Medium) abandonUnanswered(ctx context.Context, l *lane) error {
	failed := l.unanswered.Load()
	if failed == nil {
		return nil
	}
	err := m.own.write(ctx, true, func(h catalog.Head) (catalog.Head, error) {
		if l.unanswered.Load() != failed { // The writer may be about to use the segment that the head has now.
			return h, nil
		}
		return l.withoutUnanswered(h)
	})
	if err == nil {
		l.unanswered.CompareAndSwap(failed, nil)
	}
	return err
}

// withoutShards abandons the coded segment that a head lists as unsealed, if any.
func withoutShards(h catalog.Head) (catalog.Head, error) {
	for _, u := range h.Unsealed {
		if u.Lane == catalog.Shards {
			return headAbandon(h, u.Seg)
		}
	}
	return h, nil
}

// abandonUnansweredShards is abandonUnanswered for a coded segment. It does nothing during an encoding.
func (m *Medium) abandonUnansweredShards(ctx context.Context) error {
	if !m.shardsLeft.Load() {
		return nil
	}
	select {
	case m.encodes <- struct{}{}:
		defer func() { <-m.encodes }()
	default:
		return nil
	}
	err := m.own.write(ctx, true, withoutShards)
	m.shardsLeft.Store(err != nil)
	return err
}
