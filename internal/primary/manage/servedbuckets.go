package manage

import (
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// While S3 does not serve a file system, nothing shows that its rules are public, and people put private files into it.
// So it comes back private, whether it is enabled, moved out of a directory or restored from the trash.

// keepPrivate takes the public access out of next, if that record would make S3 serve what it does not serve as old.
// It reports whether there was any. A mirror's follower has the rules of its source.
func keepPrivate(old catalog.Medium, next *catalog.Medium) bool {
	if settings.IsServed(old) || !settings.IsServed(*next) || !settings.IsPublic(*next) || mediaset.Mirrored(*next) {
		return false
	}
	settings.BucketRules.Set(next, s3.PrivateRules(settings.BucketRules.Of(*next)))
	return true
}

// PrepareName returns the record that m must have before it gets a name in the tree. It refuses a name at the top
// level under which S3 clients could not use a bucket.
func (rs *Records) PrepareName(ctx context.Context, m catalog.Medium, to string) (catalog.Medium, error) {
	if err := api.CheckBucketName(to); err != nil && settings.IsBucket(m) && to != m.Name && !strings.Contains(to, "/") {
		return m, api.WithHint(fmt.Errorf("%q is a bucket, and cannot become %w", m.Name, err), "choose another name, or first stop serving it as a bucket")
	}
	next := m
	next.Name, next.State = to, catalog.MediumLive
	if !keepPrivate(m, &next) {
		return m, nil
	}
	m.Props = next.Props
	m, err := rs.cat.UpdateMedium(ctx, m)
	if err == nil {
		rs.noteKeptPrivate(ctx, m)
	}
	return m, err
}

func (rs *Records) noteKeptPrivate(ctx context.Context, m catalog.Medium) {
	rs.note(ctx, catalog.CallEvent(m.Name, m.Kind, "make bucket private, because it was not served"))
}

// AllowPublicObjects explains how to end the block that a restore sets if it cannot compare ACLs.
const AllowPublicObjects = "public objects are blocked until the bucket's public access block has BlockPublicAcls=false again"

// BlockPublicObjects changes a record so that no object's ACL counts, and reports whether one did.
func BlockPublicObjects(m *catalog.Medium) (bool, error) {
	if !s3.AllowsPublicObjects(settings.BucketRules.Of(*m)) {
		return false, nil
	}
	rules, err := s3.BlockPublicObjects(settings.BucketRules.Of(*m))
	if err == nil {
		settings.BucketRules.Set(m, rules)
	}
	return err == nil, err
}
