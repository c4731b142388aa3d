package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// identifyCluster logs in to a remote that is a cluster, and returns its identity.
func (b *Backend) identifyCluster(_ context.Context, r catalog.Remote) (string, error) {
	return "", fmt.Errorf("remote %q: a cluster as a remote: %w", r.Name, atoll.ErrUnsupported)
}
