package service

import (
	"cmp"
	"context"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// BucketGateway reads and changes the rules of a bucket. It checks no permissions.
type BucketGateway interface {
	BucketRules(ctx context.Context, m catalog.Medium) (*atollv1.BucketRules, error)
	// SetBucketRules fails if the bucket has another owner by now.
	SetBucketRules(ctx context.Context, m catalog.Medium, r *atollv1.SetBucketRulesRequest) error
	// ExpiringObjects counts what a lifecycle would delete. It runs at the bucket's primary.
	ExpiringObjects(ctx context.Context, m catalog.Medium, lifecycle string) (*atollv1.ListExpiringObjectsResponse, error)
}

func (svc *s3Service) GetBucketRules(ctx context.Context, r *atollv1.GetBucketRulesRequest) (*atollv1.BucketRules, error) {
	rec, err := svc.findOwnBucket(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	return svc.buckets.BucketRules(ctx, rec)
}

// SetBucketRules serves the API call. It refuses a mirror's follower, whose rules the next transfer would replace.
func (svc *s3Service) SetBucketRules(ctx context.Context, r *atollv1.SetBucketRulesRequest) (*atollv1.SetBucketRulesResponse, error) {
	rec, err := svc.findOwnBucket(ctx, r.Name)
	if err := cmp.Or(err, mediaset.RefuseReceiving(rec)); err != nil {
		return nil, err
	}
	return &atollv1.SetBucketRulesResponse{}, svc.buckets.SetBucketRules(ctx, rec, r)
}

// findOwnBucket checks the owner again, because the name may have passed to another user since the call was authorized.
func (svc *s3Service) findOwnBucket(ctx context.Context, name string) (catalog.Medium, error) {
	rec, err := naming.Find(ctx, svc.cat, name)
	if who := auth.Caller(ctx); err == nil && !who.Anonymous() { // Calls within the process have no caller.
		err = who.Check(auth.Manage, "bucket", rec.Name, rec.Owner)
	}
	return rec, err
}
