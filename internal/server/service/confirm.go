package service

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
)

// lossFunc returns what a request would destroy, now or through a background job, or nil. It is the column "destroys"
// of the table in rpcs.go. A call with a loss needs a confirmation.
type lossFunc func(b *Backend, ctx context.Context, request any) (*api.Loss, error)

// nothing is for a call that deletes no version, copy or contents, shortens no lock, and changes no medium under a
// client that writes to it.
func nothing(*Backend, context.Context, any) (*api.Loss, error) { return nil, nil }

// asStated is for a call that destroys only what its name or a field of its request asks for.
func asStated(*Backend, context.Context, any) (*api.Loss, error) { return nil, nil }

// loses adapts a function of one type of request to the table.
func loses[Q any](fn func(*Backend, context.Context, *Q) (*api.Loss, error)) lossFunc {
	return func(b *Backend, ctx context.Context, q any) (*api.Loss, error) { return fn(b, ctx, q.(*Q)) }
}

// LossOf implements api.Rights.
func (b *Backend) LossOf(ctx context.Context, request any) (*api.Loss, error) {
	row, err := b.rpcs.of(request)
	if err != nil || row.destroys == nil { // A test fails for such a row.
		return nil, err
	}
	return row.destroys(b, ctx, request)
}
