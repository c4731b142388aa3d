package api

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// ParseQuantity spares clients, such as the console, a parser of their own.
func (clusterService) ParseQuantity(_ context.Context, r *atollv1.ParseQuantityRequest) (*atollv1.ParseQuantityResponse, error) {
	switch {
	case r.Size != "" && r.Rate+r.Duration == "":
		n, err := atoll.ParseSize(r.Size)
		if r.CurrentBytes != nil {
			n, err = atoll.ParseNewSize(r.Size, *r.CurrentBytes)
		}
		return &atollv1.ParseQuantityResponse{Bytes: n, VolumeBytes: atoll.RoundUpToBlock(n)}, err
	case r.Rate != "" && r.Size+r.Duration == "":
		n, err := atoll.ParseRate(r.Rate)
		return &atollv1.ParseQuantityResponse{Bytes: n}, err
	case r.Duration != "" && r.Size+r.Rate == "":
		d, err := atoll.ParseDuration(r.Duration)
		return &atollv1.ParseQuantityResponse{Duration: durationpb.New(d)}, err
	}
	return nil, fmt.Errorf("want one size, rate or duration, such as 10G, 50M/s or 1d12h: %w", atoll.ErrInvalid)
}
