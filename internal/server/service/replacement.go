package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// ListReplacementWarnings implements api.Backend.
func (b *Backend) ListReplacementWarnings(_ context.Context, q *atollv1.ListReplacementWarningsRequest) (*atollv1.ListReplacementWarningsResponse, error) {
	old, known := b.cat.State().Nodes[atoll.NodeID(q.Id)]
	if !known {
		return nil, fmt.Errorf("node %d: %w", q.Id, atoll.ErrNotExist)
	}
	if !b.opts.Node { // AddDisk refuses.
		return &atollv1.ListReplacementWarningsResponse{}, nil
	}
	return &atollv1.ListReplacementWarningsResponse{Warnings: b.disks.ReplacementWarnings(old, q.Path)}, nil
}
