package stream

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
)

// hungAfter is how long a call may outlast its context.
const hungAfter = 250 * time.Millisecond

// unlessHung makes a call to a node. Nothing interrupts a local node whose disk hangs, so such a call is
// left behind once ctx has ended. Its outcome is then unknown, as that of a remote call is.
// After an error, the caller must not use what the call writes.
func unlessHung(ctx context.Context, call func() error) error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return err
	case <-time.After(hungAfter):
		return fmt.Errorf("the node's disk does not answer: %w: %w", atoll.ErrTimeout, ctx.Err())
	}
}
