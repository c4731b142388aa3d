package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A write grant lets its user restore files, and so also save the state that this replaces.

// maxSavedByGrantees bounds those versions of a file system, because only the owner can delete them.
const maxSavedByGrantees = 100

// savesBeforeRestore reports whether a request asks for just such a version.
func savesBeforeRestore(q *atollv1.CreateVersionRequest) bool {
	return len(q.Media) == 1 && q.Name == "" && !q.Protected && len(q.Properties) == 1 && q.Properties[medium.PropBeforeRestore] != ""
}

// saveAsGrantee returns nil if a user with a write grant may save that version. notOwner is the error for another kind of medium.
func (r rights) saveAsGrantee(ctx context.Context, name string, notOwner error) error {
	rec, err := naming.Find(ctx, r.b.cat, name)
	if err != nil {
		return err
	}
	if rec.Kind != catalog.KindFS {
		return notOwner
	}
	list, err := r.b.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
	saved := 0
	for _, v := range list.GetVersions() {
		if v.Properties[medium.PropBeforeRestore] != "" {
			saved++
		}
	}
	if saved >= maxSavedByGrantees {
		return api.WithHint(fmt.Errorf("%q has %d versions from before restores: %w", name, saved, atoll.ErrDenied), "ask its owner to delete some")
	}
	return err
}
