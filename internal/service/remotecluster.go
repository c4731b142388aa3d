package service

import (
	"context"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/mirror"
)

// identifyCluster logs in at a remote that is another cluster, and returns its ID.
func (b *Backend) identifyCluster(ctx context.Context, r catalog.Remote) (string, error) {
	return mirror.Identify(ctx, b.cat, r)
}
