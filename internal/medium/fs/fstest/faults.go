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

// Fault makes some calls of one kind fail. The zero value makes none fail.
type Fault struct{ calls, from, to atomic.Int64 }

// Arm lets skip more calls succeed, and then n fail.
func (f *Fault) Arm(skip, n int64) {
	f.Clear()
	f.calls.Store(0)
	f.from.Store(skip)
	f.to.Store(skip + n)
}

// Clear lets all calls succeed.
func (f *Fault) Clear() { f.to.Store(0) }

// Hit reports whether the calls since Arm have reached the first that was to fail.
func (f *Fault) Hit() bool { return f.calls.Load() > f.from.Load() }

func (f *Fault) fails() bool {
	to := f.to.Load()
	if to == 0 {
		return false
	}
	n := f.calls.Add(1)
	return n > f.from.Load() && n <= to
}

// faultyStore is a volume's medium with its faults.
type faultyStore struct {
	volume.Store
	v *Volume
}

var (
	errFull = fmt.Errorf("injected: %w", atoll.ErrNoSpace)
	errLost = fmt.Errorf("injected: segment: %w", atoll.ErrNotExist)
)

// LiveBytes returns the medium's live bytes, which Volume.Check needs.
func (s faultyStore) LiveBytes() int64 { return s.v.med.Stats().Live }

// MinReplicas returns the medium's minimum of replicas, which is none.
func (s faultyStore) MinReplicas() int { return 0 }

// BelowMinimum reports whether writes seem to wait for replicas.
func (s faultyStore) BelowMinimum() bool { return s.v.LacksReplicas.Load() }

// Serves implements volume.Store.
func (s faultyStore) Serves() bool { return !s.v.LeaseInDoubt.Load() && s.Store.Serves() }

// Serving implements volume.Store.
func (s faultyStore) Serving(ctx context.Context) error {
	if s.v.LeaseInDoubt.Load() {
		return fmt.Errorf("injected: lease: %w", atoll.ErrUnavailable)
	}
	return s.Store.Serving(ctx)
}

// Submit implements volume.Store.
func (s faultyStore) Submit(ctx context.Context, lane catalog.Lane, e volume.Entry) error {
	if s.v.Writes.fails() {
		return errFull
	}
	s.count(lane)
	return s.Store.Submit(ctx, lane, e)
}

// Append implements volume.Store.
func (s faultyStore) Append(ctx context.Context, lane catalog.Lane, e volume.Entry) error {
	if s.v.Writes.fails() {
		return errFull
	}
	s.count(lane)
	if intercept := s.v.interceptor.Load(); intercept != nil && *intercept != nil && lane == catalog.Hot {
		return (*intercept)(func() error { return s.Store.Append(ctx, lane, e) })
	}
	return s.Store.Append(ctx, lane, e)
}

func (s faultyStore) count(lane catalog.Lane) {
	if lane == catalog.Hot {
		s.v.Entries.Add(1)
	}
}

// Interceptor runs in place of an append to the hot lane, which it makes by calling write.
type Interceptor func(write func() error) error

// Intercept sets the interceptor of later appends. Nil removes it.
func (v *Volume) Intercept(i Interceptor) { v.interceptor.Store(&i) }

// AppendMark implements volume.Store.
func (s faultyStore) AppendMark(ctx context.Context, e volume.Entry) (medium.Mark, error) {
	if s.v.Writes.fails() {
		return medium.Mark{}, errFull
	}
	return s.Store.AppendMark(ctx, e)
}

// Read implements volume.Store.
func (s faultyStore) Read(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo, dst []byte) error {
	if s.v.Reads.fails() {
		return errLost
	}
	return s.Store.Read(ctx, o, block, dst)
}

// ReadSums implements volume.Store.
func (s faultyStore) ReadSums(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo, dst []byte, sums []uint32) error {
	if s.v.Reads.fails() {
		return errLost
	}
	return s.Store.ReadSums(ctx, o, block, dst, sums)
}
