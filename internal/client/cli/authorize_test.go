package cli

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
)

// Authorize lets every call through.
func (*fakeServer) Authorize(context.Context, api.Caller, any) error { return nil }

func (*fakeServer) LossOf(context.Context, any) (*api.Loss, error) { return nil, nil }

func (*fakeServer) Conceal(context.Context, api.Caller, any) error { return nil }
