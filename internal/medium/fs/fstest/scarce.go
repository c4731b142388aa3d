package fstest

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Scarce is a volume.Store whose space, reserve included, runs out at a chosen write.
type Scarce struct {
	volume.Store
	left atomic.Int64 // left counts the writes that may still succeed, plus one; 0 is no limit, below 0 is full.
}

// FailAfter lets n more writes of user data succeed; the following get ErrNoSpace.
func (s *Scarce) FailAfter(n int) { s.left.Store(int64(n) + 1) }

// Refill lets writes succeed again.
func (s *Scarce) Refill() { s.left.Store(0) }

// Exhausted reports whether a write was refused since FailAfter.
func (s *Scarce) Exhausted() bool { return s.left.Load() < 0 }

func (s *Scarce) take(lane catalog.Lane) error {
	for lane == catalog.Hot {
		switch left := s.left.Load(); {
		case left == 0, left > 1 && s.left.CompareAndSwap(left, left-1):
			return nil
		case left < 0, left == 1 && s.left.CompareAndSwap(1, -1):
			return fmt.Errorf("injected: %w", atoll.ErrNoSpace)
		}
	}
	return nil
}

// Submit implements volume.Store.
func (s *Scarce) Submit(ctx context.Context, lane catalog.Lane, e volume.Entry) error {
	if err := s.take(lane); err != nil {
		return err
	}
	return s.Store.Submit(ctx, lane, e)
}

// Append implements volume.Store.
func (s *Scarce) Append(ctx context.Context, lane catalog.Lane, e volume.Entry) error {
	if err := s.take(lane); err != nil {
		return err
	}
	return s.Store.Append(ctx, lane, e)
}

// Room implements volume.Store.
func (s *Scarce) Room() medium.Room {
	if s.Exhausted() {
		return medium.Room{Total: 1 << 30, Segment: 1 << 20}
	}
	return s.Store.Room()
}

// Reclaimable implements volume.Store.
func (s *Scarce) Reclaimable() int64 {
	if s.Exhausted() {
		return 0
	}
	return s.Store.Reclaimable()
}

// Waiting implements volume.Store.
func (s *Scarce) Waiting() int64 {
	if s.Exhausted() {
		return 0
	}
	return s.Store.Waiting()
}

// Garbage implements volume.Store.
func (s *Scarce) Garbage() medium.Garbage {
	if s.Exhausted() {
		return medium.Garbage{}
	}
	return s.Store.Garbage()
}
