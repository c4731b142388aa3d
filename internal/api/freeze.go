package api

import (
	"context"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

func (s volumeService) FreezeVolume(ctx context.Context, r *connect.Request[atollv1.FreezeVolumeRequest]) (*connect.Response[atollv1.FreezeVolumeResponse], error) {
	return pass(ctx, r, s.b.FreezeVolume)
}

func (s volumeService) ThawVolume(ctx context.Context, r *connect.Request[atollv1.ThawVolumeRequest]) (*connect.Response[atollv1.ThawVolumeResponse], error) {
	return pass(ctx, r, s.b.ThawVolume)
}

func (s volumeService) WatchFreeze(ctx context.Context, r *connect.Request[atollv1.WatchFreezeRequest]) (*connect.Response[atollv1.WatchFreezeResponse], error) {
	return pass(ctx, r, s.b.WatchFreeze)
}
