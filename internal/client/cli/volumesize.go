package cli

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// volumeSize reads the size of a new volume and rounds it up to whole blocks.
func (a *App) volumeSize(text string) (int64, error) {
	size, err := client.ParseSize(text)
	return a.roundUp(size), err
}

// newVolumeSize is volumeSize for an existing volume, which may also change by +1G or -1G.
func (a *App) newVolumeSize(ctx context.Context, name, text string) (size int64, err error) {
	if !atoll.IsRelativeSize(text) {
		return a.volumeSize(text)
	}
	err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: volumeName(name)})
		if err != nil {
			return DidYouMean(ctx, c, name, err)
		}
		size, err = atoll.ParseNewSize(text, v.SizeBytes)
		return err
	})
	return a.roundUp(size), err
}

func (a *App) roundUp(size int64) int64 {
	rounded := atoll.RoundUpToBlock(size)
	if rounded != size {
		a.Hint("%d bytes rounded up to %d, a multiple of 4 KiB", size, rounded)
	}
	return rounded
}
