package offsite

import (
	"context"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/catalog"
)

// OpenCounted is like Open, and passes the size of each read to count.
func OpenCounted(ctx context.Context, rec catalog.Remote, count func(bytes float64)) (*Store, error) {
	return open(ctx, rec, access{memory: remote.MinMemory, count: count})
}

type counted struct {
	objstore.Store
	count func(float64)
}

func (c counted) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	n, size, err := c.Store.Get(ctx, name, off, p)
	c.count(float64(n))
	return n, size, err
}
