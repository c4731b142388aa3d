package volume

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

type unavailableGatherer struct{}

func (unavailableGatherer) Gather(context.Context, []atoll.Location, []byte, []uint32) (int, error) {
	return 0, atoll.ErrUnavailable
}

func TestUnavailableGatherFallsBack(t *testing.T) {
	withFragmented(t, nil, func(t *testing.T, d *fragmentedDisk) {
		d.v.gatherer = unavailableGatherer{}
		scanEquals(t, d.v, d.current)
	})
}
