package api

import (
	"context"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// These services adapt the calls whose names or streams differ in a Backend.
type (
	versionService struct{ Versions }
	mountService   struct{ b FileMounts }
)

func (s versionService) Diff(ctx context.Context, r *atollv1.DiffRequest, out *connect.ServerStream[atollv1.DiffResponse]) error {
	send, stop := reportInDiff(ctx, out.Conn().RequestHeader(), out.Send)
	defer stop()
	return s.Versions.Diff(ctx, r, send)
}

func (s mountService) Mount(ctx context.Context, r *atollv1.MountRequest) (*atollv1.MountInfo, error) {
	return s.b.MountFiles(ctx, r)
}

func (s mountService) Unmount(ctx context.Context, r *atollv1.UnmountRequest) (*atollv1.UnmountResponse, error) {
	return s.b.UnmountFiles(ctx, r)
}

func (s mountService) ListMounts(ctx context.Context, r *atollv1.ListMountsRequest) (*atollv1.ListMountsResponse, error) {
	return s.b.ListFileMounts(ctx, r)
}
