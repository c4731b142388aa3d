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

// write makes p, which lies in buf unless that is nil, durable at off. When the reserve for
// admitted writes is used up and reclaim brings nothing, it draws on the last one: no file or
// key can be deleted without writing to the index (P6).
func (fs *FS) write(ctx context.Context, buf *host.Buffer, p []byte, off int64) (err error) {
	if at := fs.squeezed.Load(); at == 0 || time.Since(time.Unix(0, at)) > squeezedFor {
		if err = fs.vol.Write(ctx, buf, p, off, true); !errors.Is(err, atoll.ErrNoSpace) {
			return err
		}
		fs.squeezed.Store(time.Now().UnixNano())
	}
	for range reserveTries {
		if err = fs.vol.Write(volume.Freeing(ctx), buf, p, off, true); !errors.Is(err, atoll.ErrNoSpace) {
			break
		}
	}
	return err
}
