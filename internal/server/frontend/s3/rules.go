package s3

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// BucketRules implements service.BucketGateway.
func (f *Frontend) BucketRules(ctx context.Context, m catalog.Medium) (*atollv1.BucketRules, error) {
	bucket, err := backend{f}.bucketIn(m)
	if err != nil {
		return nil, err
	}
	exposure := bucket.Rules.Exposure()
	out := &atollv1.BucketRules{
		Policy: &atollv1.BucketDocument{}, Lifecycle: &atollv1.BucketDocument{}, Cors: &atollv1.BucketDocument{},
		PolicyIgnored: exposure.PolicyIgnored, PolicyBlocked: exposure.PolicyBlocked, PublicObjects: exposure.PublicObjects,
	}
	for _, a := range exposure.Public {
		out.Public = append(out.Public, &atollv1.PublicAccess{Prefix: a.Prefix, Exact: a.Exact, List: a.List, Acl: a.ACL})
	}
	for part, d := range map[gateway.Part]*atollv1.BucketDocument{gateway.PolicyPart: out.Policy, gateway.LifecyclePart: out.Lifecycle, gateway.CORSPart: out.Cors} {
		if d.Text, d.Revision, err = f.gateway.Document(ctx, bucket, part); err != nil {
			return nil, err
		}
		d.Text = strings.ToValidUTF8(d.Text, "\uFFFD") // JSON's decoder has read a policy in the same way.
	}
	return out, nil
}

// SetBucketRules implements service.BucketGateway.
func (f *Frontend) SetBucketRules(ctx context.Context, m catalog.Medium, r *atollv1.SetBucketRulesRequest) error {
	bucket, err := backend{f}.bucketIn(m)
	if err != nil {
		return err
	}
	return f.gateway.SetDocument(ctx, bucket, gateway.Part(r.Part), r.Text, r.Revision)
}

// ExpiringObjects implements service.BucketGateway.
func (f *Frontend) ExpiringObjects(ctx context.Context, m catalog.Medium, lifecycle string) (*atollv1.ListExpiringObjectsResponse, error) {
	bucket, err := backend{f}.bucketIn(m)
	if err := cmp.Or(err, mediaset.RefuseReceiving(m)); err != nil {
		return nil, err
	}
	e, err := f.gateway.PreviewLifecycle(mediaset.AsTransient(ctx), bucket, lifecycle)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListExpiringObjectsResponse{Objects: e.Objects, Bytes: e.Bytes, Partial: e.Partial}
	for _, key := range e.Keys {
		out.Keys = append(out.Keys, strings.ToValidUTF8(key, "\uFFFD"))
	}
	return out, nil
}

// bucketIn returns the bucket that a record describes, with its rules.
func (b backend) bucketIn(m catalog.Medium) (bucket gateway.Bucket, err error) {
	if !isBucket(m) {
		return bucket, api.WithHint(fmt.Errorf("%q is no bucket: %w", m.Name, atoll.ErrInvalid), `"atoll s3 bucket enable" makes a file system one`)
	}
	bucket = bucketOf(m)
	bucket.Rules, err = rulesOf(m)
	return bucket, err
}
