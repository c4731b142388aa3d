package medium

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/catalog"
)

// StoredState reads the versions in the manifest that a head names, without opening the medium. They are
// current if the medium was closed cleanly.
func StoredState(ctx context.Context, opts Options, rec catalog.Medium, head catalog.Head) (State, error) {
	if head.Manifest == nil {
		return State{}, nil
	}
	man, err := loadRoot(rec.ID, fromBlockRef(head.Manifest), func(r Ref) ([]byte, error) {
		p, err := readRecord(ctx, opts.Nodes, rec.ID, r)
		return p, opts.orLost(r.segment(rec.ID), err)
	})
	if err != nil {
		return State{}, fmt.Errorf("read the manifest of medium %v: %w", rec.ID, err)
	}
	return man.state(), nil
}
