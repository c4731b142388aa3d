package route_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A call that arrives during a handover runs at the next primary.
func TestCallsDuringHandover(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCallsDuringHandover)
}

func testCallsDuringHandover(t *testing.T) {
	first, second := servertest.Pair(t)
	third := servertest.Join(t, first)
	ctx, c := t.Context(), client(t, third)
	create(t, first, "disk1", "volatile")
	move := func(ctx context.Context, to *server.Server) error {
		_, err := c.Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: "disk1", To: to.APIAddr()})
		return err
	}
	for name, call := range map[string]func() error{
		"move to the same server": func() error { return move(ctx, second) },
		"move to another server":  func() error { return move(ctx, third) },
		"open": func() error {
			_, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk1", Open: true})
			return err
		},
		"snapshot": func() error {
			_, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk1"}})
			return err
		},
	} {
		// The call begins at each tenth of the time that a handover takes.
		for tenths := range time.Duration(10) {
			begun := time.Now()
			clienttest.NoError(t, move(ctx, first))
			delay := time.Since(begun) * tenths / 10
			var wg sync.WaitGroup
			wg.Go(func() {
				if err := move(ctx, second); err != nil {
					t.Errorf("handover, %s before a %s: %v", delay, name, err)
				}
			})
			clienttest.NoError(t, retry.Sleep(ctx, delay))
			if err := call(); err != nil {
				t.Errorf("%s, %s into a handover: %v", name, delay, err)
			}
			wg.Wait()
		}
	}
}
