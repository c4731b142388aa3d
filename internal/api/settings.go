package api

import (
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// AsSettings returns the request of SetSettings that means the same as r.
func AsSettings(r *atollv1.SetRedundancyRequest) *atollv1.SetSettingsRequest {
	return &atollv1.SetSettingsRequest{
		Name: r.Name, Redundancy: r.Redundancy, DiskClass: r.DiskClass, ColdClass: r.ColdClass, ColdAfter: r.ColdAfter,
		MinReplicas: r.MinReplicas, Cache: r.Cache, Exclusive: r.Exclusive,
	}
}
