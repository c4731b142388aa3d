package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/transfer"
)

// overwrite writes an image into an existing volume as its only client, so that it cannot
// overwrite what others write meanwhile. It fails with ErrBusy while the volume has clients.
func (a *App) overwrite(ctx context.Context, v *atollv1.Volume, src Source, t TransferFlags, force bool) (res transfer.Result, err error) {
	inPlace := false
	err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		inPlace = !keepsOldData(ctx, c, v, src)
		s := &diffStage{stageDisk: stageDisk{Image: &Image{C: c, Name: v.Name, Conns: t.Conns}, urls: v.Urls}, vol: v, stop: func() {}}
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
		err = api.WithHint(err, "the old data are kept until the whole image has been read; a raw, uncompressed image needs no extra space")
	}
	return res, err
}

// keepsOldData reports whether an overwrite keeps a rollback point, which can take twice the space. Decoded input
// needs one, because damage may show at its end. A raw pipe is rejected late only if it is too long or a VHD, so it
// gets one only if space and quotas cannot run out.
func keepsOldData(ctx context.Context, c *api.Client, v *atollv1.Volume, src Source) bool {
	switch {
	case !src.format().Literal():
		return true
	case src.Size >= 0 || v.QuotaBytes != 0:
		return false
	}
	status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	if err != nil || status.UsableFreeBytes < 2*v.SizeBytes {
		return false
	}
	users, err := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
	return err == nil && !slices.ContainsFunc(users.Users, func(u *atollv1.User) bool { return u.Name == v.Owner && u.QuotaBytes != 0 })
}
