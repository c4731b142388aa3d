package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/manage"
)

// Only its owner and administrators reach a medium in the trash, so a restore that lets others in needs a confirmation.
// Public access needs none, because it does not return (manage.Records.PrepareName).

// returningAccess has the grants and S3 access keys that would reach a medium after its restore from the trash.
func (svc *trashService) returningAccess(ctx context.Context, q *atollv1.RestoreTrashRequest) (*api.Loss, error) {
	m, err := manage.FindTrashed(ctx, svc.cat, q.Id, q.Path, "")
	if err != nil {
		return nil, err
	}
	m.Name, m.State = cmp.Or(q.NewPath, m.Name), catalog.MediumLive
	users, err := svc.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	keys, err := svc.keysReaching(ctx, m)
	items := append(grantsReaching(m, users), keys...)
	return api.NewLoss(fmt.Sprintf("give access to %q", m.Name), items, len(items)), err
}

// grantsReaching describes the grants that cover a live medium.
func grantsReaching(m catalog.Medium, users []catalog.User) (items []string) {
	for _, u := range users {
		for _, g := range u.Grants {
			if auth.MediumObject(m).CoveredBy(g) {
				by := either(g.Directory == "", "its grant", fmt.Sprintf("the grant for the directory %q", g.Directory))
				items = append(items, fmt.Sprintf("user %q may %s, by %s", u.Name, either(g.Write, accessWrite, accessRead), by))
			}
		}
	}
	return items
}

// keysReaching describes the S3 access keys that were made for a live medium. Other keys only have their user's access.
func (svc *trashService) keysReaching(ctx context.Context, m catalog.Medium) (items []string, _ error) {
	if !settings.IsServed(m) {
		return nil, nil
	}
	keys, err := svc.cat.AccessKeys(ctx)
	for _, k := range keys {
		if k.Standby || k.Expired(svc.cat.Clock().Now()) || !isKeyFor(k, m) {
			continue
		}
		key := either(grantor(ctx).May(auth.Manage, k.User), "access key "+k.ID, "an access key") // Users see only their own keys.
		items = append(items, fmt.Sprintf("%s of user %q may %s", key, k.User, either(k.ReadOnly, accessRead, accessWrite)))
	}
	return items, err
}

// isKeyFor reports whether a key is limited to a bucket: by its ID, or by its name if the key has had no bucket yet.
func isKeyFor(k catalog.AccessKey, m catalog.Medium) bool {
	switch {
	case len(k.OnlyBuckets) > 0:
		return slices.Contains(k.OnlyBuckets, m.ID)
	case k.BucketID != 0:
		return k.BucketID == m.ID
	}
	name, _, _ := strings.Cut(k.Bucket, api.BucketVersionSeparator)
	return name == m.Name && cmp.Or(k.BucketOwner, k.User) == cmp.Or(m.Owner, catalog.Root)
}
