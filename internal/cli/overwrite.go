package cli

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/transfer"
)

// overwrite writes an image into an existing volume as its only client, so that it cannot
// overwrite what others write meanwhile. It fails with ErrBusy while the volume has clients.
// The old data are not kept: that could take twice the space.
func (a *App) overwrite(ctx context.Context, v *atollv1.Volume, src Source, t TransferFlags, force bool) (res transfer.Result, err error) {
	err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		s := &diffStage{stageDisk: stageDisk{Image: &Image{C: c, Name: v.Name, Conns: t.Conns}, urls: v.Urls}, vol: v, stop: make(chan struct{})}
		err := a.fenceIfBusy(ctx, c, v.Name, force, func() error {
			return s.begin(ctx, &atollv1.BeginImportRequest{Name: v.Name, InPlace: true})
		})
		if err == nil {
			p := a.NewProgress(src.name, max(src.Size, 0))
			res, err = transfer.Import(ctx, s.disk, src.Reader, src.Size, transfer.Options{Concurrency: t.Concurrency, Progress: p.Add})
			p.Done()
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
	return res, err
}
