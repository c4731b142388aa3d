package api

import (
	"context"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// Insight shows what the cluster has done and where its data are.
type Insight interface {
	GetHistory(ctx context.Context, r *atollv1.GetHistoryRequest) (*atollv1.GetHistoryResponse, error)
	GetHistorySamples(ctx context.Context, r *atollv1.GetHistorySamplesRequest) (*atollv1.GetHistorySamplesResponse, error)
	GetCapacity(ctx context.Context, r *atollv1.GetCapacityRequest) (*atollv1.GetCapacityResponse, error)
	GetMediumHealth(ctx context.Context, r *atollv1.GetMediumHealthRequest) (*atollv1.GetMediumHealthResponse, error)
	ListClients(ctx context.Context, r *atollv1.ListClientsRequest) (*atollv1.ListClientsResponse, error)
	ListKeys(ctx context.Context, r *atollv1.ListKeysRequest) (*atollv1.ListKeysResponse, error)
	GetKey(ctx context.Context, r *atollv1.GetKeyRequest) (*atollv1.GetKeyResponse, error)
}

type insightService struct{ b Insight }

func (s insightService) GetHistory(ctx context.Context, r *connect.Request[atollv1.GetHistoryRequest]) (*connect.Response[atollv1.GetHistoryResponse], error) {
	return pass(ctx, r, s.b.GetHistory)
}

func (s insightService) GetHistorySamples(ctx context.Context, r *connect.Request[atollv1.GetHistorySamplesRequest]) (*connect.Response[atollv1.GetHistorySamplesResponse], error) {
	return pass(ctx, r, s.b.GetHistorySamples)
}

func (s insightService) GetCapacity(ctx context.Context, r *connect.Request[atollv1.GetCapacityRequest]) (*connect.Response[atollv1.GetCapacityResponse], error) {
	return pass(ctx, r, s.b.GetCapacity)
}

func (s insightService) GetMediumHealth(ctx context.Context, r *connect.Request[atollv1.GetMediumHealthRequest]) (*connect.Response[atollv1.GetMediumHealthResponse], error) {
	return pass(ctx, r, s.b.GetMediumHealth)
}

func (s insightService) ListClients(ctx context.Context, r *connect.Request[atollv1.ListClientsRequest]) (*connect.Response[atollv1.ListClientsResponse], error) {
	return pass(ctx, r, s.b.ListClients)
}

func (s insightService) ListKeys(ctx context.Context, r *connect.Request[atollv1.ListKeysRequest]) (*connect.Response[atollv1.ListKeysResponse], error) {
	return pass(ctx, r, s.b.ListKeys)
}

func (s insightService) GetKey(ctx context.Context, r *connect.Request[atollv1.GetKeyRequest]) (*connect.Response[atollv1.GetKeyResponse], error) {
	return pass(ctx, r, s.b.GetKey)
}
