package pebblefs

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const (
	// squeezedFor is how long writes go straight to the last reserve after one has needed it.
	squeezedFor = 30 * time.Second
	// reserveTries is how often a write asks for the last reserve. It fails with the entries
	// before it in the log's queue, which may have no right to it.
	reserveTries = 3
)

// write makes p, which lies in buf unless that is nil, durable at off.
func (fs *FS) write(ctx context.Context, buf *host.Buffer, p []byte, off int64) error {
	return fs.withReserve(ctx, func(ctx context.Context) error { return fs.vol.Write(ctx, buf, p, off, true) })
}

// isSqueezed reports whether a write has needed the last reserve recently.
func (fs *FS) isSqueezed() bool {
	at := fs.squeezed.Load()
	return at != 0 && time.Since(time.Unix(0, at)) <= squeezedFor
}

// squeezeOn reports whether a write has found no space, and then sends the next ones to the last reserve.
func (fs *FS) squeezeOn(err error) bool {
	full := errors.Is(err, atoll.ErrNoSpace)
	if full {
		fs.squeezed.Store(time.Now().UnixNano())
	}
	return full
}

// withReserve runs a write. When the reserve for admitted writes is used up and reclaim brings
// nothing, it draws on the last one: no file or key can be deleted without writing to the index (P6).
func (fs *FS) withReserve(ctx context.Context, write func(context.Context) error) (err error) {
	if !fs.isSqueezed() {
		if err = write(ctx); !fs.squeezeOn(err) {
			return err
		}
	}
	for range reserveTries {
		if err = write(volume.Freeing(ctx)); !errors.Is(err, atoll.ErrNoSpace) {
			break
		}
	}
	return err
}
