package nbd

import (
	"context"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// durableExports makes the exports of a shelf durable.
type durableExports struct{ *shelf }

func (s durableExports) Open(ctx context.Context, name string) (Device, Info, error) {
	dev, info, err := s.shelf.Open(ctx, name)
	info.Durable = true
	return dev, info, err
}

func TestDurableExportDisconnectsAtShutdown(t *testing.T) {
	sh, m := newShelf("disk", 1<<20)
	m.Before = func(context.Context, string, int64, int64) error { return atoll.ErrClosed }
	_, uri := serveUnix(t, sh, "disk", Options{Exports: durableExports{sh}})
	for _, cached := range []bool{false, true} {
		err := dial(t, uri, DialOptions{Cached: cached}).WriteAt(t.Context(), []byte{1}, 0, false)
		var reply *ServerError
		if err == nil || errors.As(err, &reply) != cached {
			t.Errorf("with the cache %t, the write returns %v", cached, err)
		}
	}
}
