package volume

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// Pages is a version whose pages are not in a log. Its methods are called concurrently.
type Pages interface {
	// Info returns a record that stands for its medium.
	Info() catalog.Medium
	Version() medium.Version
	// ReadAt fills p, which is whole pages.
	ReadAt(ctx context.Context, p []byte, off int64) error
	// Extents is that of Volume.
	Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error
}

// OpenPages returns a read-only volume for Read, Extents and Depth. It has no map, cache or other versions.
func OpenPages(ctx context.Context, p Pages, o Options) (*Volume, error) {
	o.Cache, o.CacheBytes = nil, 0
	v, err := OpenVersion(ctx, withoutLog{p}, o)
	if err == nil {
		v.external = p
	}
	return v, err
}

// withoutLog is the ViewStore of Pages.
type withoutLog struct{ Pages }

var errNoLog = fmt.Errorf("the version has no log: %w", atoll.ErrUnsupported)

func (withoutLog) Valid() bool                                      { return true }
func (withoutLog) Serves() bool                                     { return true }
func (withoutLog) Serving(context.Context) error                    { return nil }
func (withoutLog) Root() []byte                                     { return nil }
func (withoutLog) State() medium.State                              { return medium.State{} }
func (withoutLog) Ancestor(atoll.Ordinal) (atoll.MediumID, bool)    { return 0, false }
func (withoutLog) ReadRoot(context.Context, uint64) ([]byte, error) { return nil, errNoLog }

func (withoutLog) Read(context.Context, atoll.Ordinal, atoll.BlockNo, []byte) error { return errNoLog }

func (withoutLog) ReadSums(context.Context, atoll.Ordinal, atoll.BlockNo, []byte, []uint32) error {
	return errNoLog
}

// externalDepth is Depth for Pages, which have no ancestors.
func (v *Volume) externalDepth(ctx context.Context, off, n int64, fn func(n int64, depth int) bool) error {
	return v.external.Extents(ctx, off, n, func(n int64, hole bool) bool {
		if hole {
			return fn(n, 0)
		}
		return fn(n, 1)
	})
}
