package service

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// referencesLoss asks before a version of one of MiMei's media goes. Only the server with MiMei's sessions can tell
// whether another medium refers to it, and keep one from beginning to.
func (b *Backend) referencesLoss(ctx context.Context, q *atollv1.DeleteVersionRequest) (*api.Loss, error) {
	rec, err := b.findToDeleteVersion(ctx, q.Name, q)
	if err != nil || q.DryRun || rec.Kind == catalog.KindVolume {
		return nil, err
	}
	if used, err := b.usedByMiMei(ctx, rec); err != nil || !used {
		return nil, err
	}
	return &api.Loss{
		Summary: fmt.Sprintf("delete versions of %s even if MiMei's media refer to them", naming.Called(rec)),
		Items:   []string{"MMDelVers checks the references first"},
	}, nil
}

// usedByMiMei reports whether MiMei has made a medium, or one of its versions.
func (b *Backend) usedByMiMei(ctx context.Context, rec catalog.Medium) (bool, error) {
	if inMiMeiDir(rec.Name) {
		return true, nil
	}
	_, err := b.cat.MediumByName(ctx, mimei.SystemName)
	if errors.Is(err, atoll.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	list, err := b.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	return slices.ContainsFunc(list.GetVersions(), func(v *atollv1.Version) bool { return mimei.MadeVersion(v.Properties) }), err
}
