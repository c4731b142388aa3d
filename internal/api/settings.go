package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// SetSettings changes a medium's settings. It calls SetRedundancy where that has all the fields of r, so that such
// changes work with servers of every release.
func (c *Client) SetSettings(ctx context.Context, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	old := &atollv1.SetRedundancyRequest{
		Name: r.Name, Redundancy: r.Redundancy, DiskClass: r.DiskClass, ColdClass: r.ColdClass, ColdAfter: r.ColdAfter,
		MinReplicas: r.MinReplicas, Cache: r.Cache, Exclusive: r.Exclusive,
	}
	if proto.Equal(AsSettings(old), r) {
		return c.Volumes.SetRedundancy(ctx, old)
	}
	return c.Volumes.SetSettings(ctx, r)
}

// AsSettings returns the request of SetSettings that means the same as r.
func AsSettings(r *atollv1.SetRedundancyRequest) *atollv1.SetSettingsRequest {
	return &atollv1.SetSettingsRequest{
		Name: r.Name, Redundancy: r.Redundancy, DiskClass: r.DiskClass, ColdClass: r.ColdClass, ColdAfter: r.ColdAfter,
		MinReplicas: r.MinReplicas, Cache: r.Cache, Exclusive: r.Exclusive,
	}
}
