package stream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// hungAfter is how long a call may outlast its context.
const hungAfter = 250 * time.Millisecond

// interruptible makes a local node's calls end with their context, as those of a remote node do. Nothing
// interrupts a disk that hangs, so such a call is left behind with memory of its own, and its outcome is unknown.
type interruptible struct{ node wire.Node }

func (n interruptible) Append(a *wire.Append) { n.node.Append(a) }

func (n interruptible) Create(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, blocks atoll.BlockNo) error {
	return unlessHung(ctx, func() error { return n.node.Create(ctx, seg, epoch, blocks) })
}

func (n interruptible) Fence(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch) (wire.Tail, error) {
	return valueUnlessHung(ctx, func() (wire.Tail, error) { return n.node.Fence(ctx, seg, epoch) })
}

func (n interruptible) Extend(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, at atoll.BlockNo, raw []byte) error {
	return withCopy(ctx, raw, func(raw []byte) error { return n.node.Extend(ctx, seg, epoch, at, raw) })
}

func (n interruptible) Seal(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch, length atoll.BlockNo) error {
	return unlessHung(ctx, func() error { return n.node.Seal(ctx, seg, epoch, length) })
}

func (n interruptible) Read(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte) error {
	buf := host.Alloc(len(dst))
	defer buf.Release()
	buf.Retain()
	err := unlessHung(ctx, func() error {
		defer buf.Release()
		return n.node.Read(ctx, seg, block, buf.Bytes())
	})
	if err == nil {
		copy(dst, buf.Bytes())
	}
	return err
}

func (n interruptible) Fetch(ctx context.Context, seg atoll.SegmentID, at atoll.BlockNo, max int) (*host.Buffer, error) {
	return valueUnlessHung(ctx, func() (*host.Buffer, error) { return n.node.Fetch(ctx, seg, at, max) })
}

func (n interruptible) Index(ctx context.Context, seg atoll.SegmentID, at atoll.BlockNo, max int) (*host.Buffer, error) {
	return valueUnlessHung(ctx, func() (*host.Buffer, error) { return n.node.Index(ctx, seg, at, max) })
}

func (n interruptible) Repair(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, p []byte) error {
	return withCopy(ctx, p, func(p []byte) error { return n.node.Repair(ctx, seg, block, p) })
}

func (n interruptible) Discard(ctx context.Context, seg atoll.SegmentID, runs []wire.Run) error {
	runs = slices.Clone(runs)
	return unlessHung(ctx, func() error { return n.node.Discard(ctx, seg, runs) })
}

func (n interruptible) Delete(ctx context.Context, seg atoll.SegmentID, epoch atoll.Epoch) error {
	return unlessHung(ctx, func() error { return n.node.Delete(ctx, seg, epoch) })
}

func (n interruptible) List(ctx context.Context, after atoll.SegmentID, max int) ([]wire.SegmentInfo, error) {
	return valueUnlessHung(ctx, func() ([]wire.SegmentInfo, error) { return n.node.List(ctx, after, max) })
}

func (n interruptible) Stat(ctx context.Context) (wire.Stat, error) {
	return valueUnlessHung(ctx, func() (wire.Stat, error) { return n.node.Stat(ctx) })
}

func (n interruptible) Verify(ctx context.Context, seg atoll.SegmentID) (wire.VerifyResult, error) {
	return valueUnlessHung(ctx, func() (wire.VerifyResult, error) { return n.node.Verify(ctx, seg) })
}

// withCopy is unlessHung for a call that reads p.
func withCopy(ctx context.Context, p []byte, call func([]byte) error) error {
	buf := host.Alloc(len(p))
	copy(buf.Bytes(), p)
	return unlessHung(ctx, func() error {
		defer buf.Release()
		return call(buf.Bytes())
	})
}

// unlessHung is valueUnlessHung for a call without a result.
func unlessHung(ctx context.Context, call func() error) error {
	_, err := valueUnlessHung(ctx, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// valueUnlessHung waits for a call until hungAfter has passed since the end of ctx. It releases a buffer that comes later.
func valueUnlessHung[T any](ctx context.Context, call func() (T, error)) (T, error) {
	var value T
	result := make(chan error, 1)
	go func() {
		var err error
		value, err = call()
		result <- err
	}()
	select {
	case err := <-result:
		return value, err
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return value, err
	case <-time.After(hungAfter):
	}
	go func() {
		<-result
		if buf, _ := any(value).(*host.Buffer); buf != nil {
			buf.Release()
		}
	}()
	var none T
	return none, fmt.Errorf("the node's disk does not answer: %w: %w", atoll.ErrTimeout, ctx.Err())
}
