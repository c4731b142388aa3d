package pebblefs_test

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// busyReclaim is a full store whose reclaim seems to make progress, as when another program takes all that it frees.
type busyReclaim struct{ *fstest.Scarce }

func (busyReclaim) Garbage() medium.Garbage {
	return medium.Garbage{Ready: 1<<20 + time.Now().Unix()%2}
}

// The opening of a file system prepares its index, and readers wait 30 s for that.
func TestPrepareWaitsForSpaceOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		plain, scarce := scarceVolume(t, c)
		plain.Abort()
		vol, err := volume.Open(t.Context(), busyReclaim{scarce}, volume.Options{})
		check(t, err)
		defer vol.Abort()
		scarce.FailAfter(0)
		x, err := pebblefs.OpenIndex(t.Context(), vol, pebblefs.IndexOptions{})
		check(t, err)
		defer x.Close(t.Context())
		began := time.Now()
		if err := x.Prepare(); !errors.Is(err, atoll.ErrNoSpace) || time.Since(began) > 26*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		scarce.Refill()
		check(t, x.Prepare())
	})
}
