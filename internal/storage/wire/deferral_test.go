package wire

import (
	"context"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
)

// The test's node defers every request that allows it.
func TestDeferralCrossesTheWire(t *testing.T) {
	c, ctx := newRig(t, "pipe", nil).client(1), ctxFor(t)
	must(t, c.Create(ctx, seg1, 5, 16))
	for i, request := range []func(context.Context) error{
		func(ctx context.Context) error { return c.Extend(ctx, seg1, 5, 0, pattern(1, 2)) },
		func(ctx context.Context) error { return c.Read(ctx, seg1, 0, make([]byte, atoll.BlockSize)) },
		func(ctx context.Context) error {
			buf, err := c.Fetch(ctx, seg1, 0, 1<<20)
			buf.Release()
			return err
		},
		func(ctx context.Context) error {
			_, err := c.Verify(ctx, seg1)
			return err
		},
	} {
		if err := request(qos.WithDeferral(ctx)); !errors.Is(err, atoll.ErrBusy) {
			t.Errorf("request %d was not deferred: %v", i, err)
		}
		must(t, request(ctx))
	}
}
