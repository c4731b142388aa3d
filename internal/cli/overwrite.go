package cli

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/transfer"
)

// overwrite writes an image into an existing volume as its only client, so that it cannot
// overwrite what others write meanwhile. It fails with ErrBusy while the volume has clients.
// The old data are kept until the end only if the input may yet turn out to be damaged, because
// that can take twice the space.
func (a *App) overwrite(ctx context.Context, v *atollv1.Volume, src Source, t TransferFlags, force bool) (res transfer.Result, err error) {
	inPlace := src.input == nil || src.format().Literal() && src.Size >= 0
	err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		s := &diffStage{stageDisk: stageDisk{Image: &Image{C: c, Name: v.Name, Conns: t.Conns}, urls: v.Urls}, vol: v, stop: make(chan struct{})}
		err := a.fenceIfBusy(ctx, c, v.Name, force, func() error {
			return s.begin(ctx, &atollv1.BeginImportRequest{Name: v.Name, InPlace: inPlace})
		})
		if err == nil {
			res, err = a.copyDisk(ctx, s.disk, src, transfer.Options{Concurrency: t.Concurrency})
		}
		if err == nil {
			err = s.Commit(ctx, nil)
		}
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepEvery)
			defer cancel()
			return errors.Join(err, s.Abort(ctx))
		}
		return nil
	})
	if !inPlace && errors.Is(err, atoll.ErrNoSpace) {
		err = api.WithHint(err, "the old data are kept until the whole image has been read; a raw image with --format raw is written in place")
	}
	return res, err
}
