package cli

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/transfer"
)

// overwrite writes an image into an existing volume as its only client, so that it cannot overwrite what others write
// meanwhile. It fails with ErrBusy while the volume has clients. It first saves the old contents as a version, and a
// failure changes nothing. With --discard it saves none, and writes a raw image in place.
func (im *importer) overwrite(ctx context.Context, v *atollv1.Volume, src Source) (res transfer.Result, err error) {
	if err := im.o.checkKeptSettings(v); err != nil {
		return res, err
	}
	// Decoded input always needs a rollback point, because damage may show at its end.
	req := &atollv1.BeginImportRequest{Name: v.Name, Backup: !im.o.discard, InPlace: im.o.discard && src.format().Literal()}
	err = im.Work(ctx, func(ctx context.Context, c *api.Client) error {
		s := &diffStage{stageDisk: stageDisk{Image: &Image{C: c, Name: v.Name, Conns: im.t.Conns}, urls: v.Urls}, vol: v, stop: func() {}}
		err := im.fenceIfBusy(ctx, c, v.Name, im.o.force, func() error { return s.begin(ctx, req) })
		if err == nil {
			res, err = im.copyDisk(ctx, s.disk, src, transfer.Options{Concurrency: im.t.Concurrency})
		}
		if err == nil {
			err = zeroRest(ctx, s.disk, res.Bytes)
		}
		committing := err == nil
		if committing {
			err = s.Commit(ctx, nil)
		}
		if err == nil {
			if s.saved != nil {
				im.Hint("undo with: atoll restore %s", Numbered(v.Name, s.saved))
			}
			return nil
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepEvery)
		defer cancel()
		failed := s.Abort(ctx)
		if failed == nil && !committing && s.saved != nil { // The volume equals that version again.
			_, failed = c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: Numbered(v.Name, s.saved), MediumId: v.Id})
		}
		return errors.Join(err, failed)
	})
	if !req.InPlace && errors.Is(err, atoll.ErrNoSpace) {
		err = api.WithHint(err, "the old data take space beside the new; with --discard, a raw, uncompressed image is written in place")
	}
	return res, err
}

// zeroRest clears a disk behind an image, where a guest would find the old data and the old copy of a partition table.
// An empty image is an error that the caller reports, so it clears nothing.
func zeroRest(ctx context.Context, d transfer.Disk, imageSize int64) error {
	if imageSize == 0 || imageSize >= d.Size() {
		return nil
	}
	if err := d.Zero(ctx, imageSize, d.Size()-imageSize); err != nil {
		return err
	}
	return d.Flush(ctx)
}
