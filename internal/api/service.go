package api

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// clusterService, volumeService and demoService unpack requests for a Backend.
type (
	clusterService struct{ Backend }
	volumeService  struct{ Backend }
	demoService    struct{ b DemoBackend }
)

func (s clusterService) GetStatus(ctx context.Context, _ *atollv1.GetStatusRequest) (*atollv1.GetStatusResponse, error) {
	return s.Status(ctx)
}

func (s clusterService) ListNodes(ctx context.Context, _ *atollv1.ListNodesRequest) (*atollv1.ListNodesResponse, error) {
	nodes, err := s.Nodes(ctx)
	return &atollv1.ListNodesResponse{Nodes: nodes}, err
}

func (s clusterService) GetConfig(ctx context.Context, _ *atollv1.GetConfigRequest) (*atollv1.GetConfigResponse, error) {
	settings, err := s.Config(ctx)
	return &atollv1.GetConfigResponse{Settings: settings}, err
}

func (s clusterService) Diagnose(ctx context.Context, _ *atollv1.DiagnoseRequest) (*atollv1.DiagnoseResponse, error) {
	findings, err := s.Backend.Diagnose(ctx)
	return &atollv1.DiagnoseResponse{Findings: findings}, err
}

func (s clusterService) CreateToken(ctx context.Context, r *atollv1.CreateTokenRequest) (*atollv1.CreateTokenResponse, error) {
	token, expires, err := s.Backend.CreateToken(ctx, r.Ttl.AsDuration())
	return &atollv1.CreateTokenResponse{Token: token, Expires: timestamppb.New(expires)}, err
}

func (s volumeService) ListVolumes(ctx context.Context, r *atollv1.ListVolumesRequest) (*atollv1.ListVolumesResponse, error) {
	limit := int(r.Limit)
	if limit <= 0 || limit > 1000 {
		limit = 1000
	}
	vols, err := s.Media(ctx, r.Kind, r.After, limit)
	resp := &atollv1.ListVolumesResponse{Volumes: vols}
	if len(vols) == limit {
		resp.Next = vols[limit-1].Name
	}
	return resp, err
}

func (s volumeService) GetVolume(ctx context.Context, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
	return s.Volume(ctx, r.Name, r.Open)
}

func (s volumeService) ResizeVolume(ctx context.Context, r *atollv1.ResizeVolumeRequest) (*atollv1.Volume, error) {
	return s.Backend.ResizeVolume(ctx, r.Name, r.SizeBytes, r.Shrink)
}

func (s demoService) Inject(ctx context.Context, r *atollv1.InjectRequest) (*atollv1.InjectResponse, error) {
	text, err := s.b.Inject(ctx, atoll.NodeID(r.Node), r.Fault, r.Delay.AsDuration())
	return &atollv1.InjectResponse{Message: text}, err
}

func (s demoService) AddNode(ctx context.Context, _ *atollv1.AddNodeRequest) (*atollv1.AddNodeResponse, error) {
	node, path, err := s.b.AddNode(ctx)
	return &atollv1.AddNodeResponse{Node: uint32(node), Path: path}, err
}
