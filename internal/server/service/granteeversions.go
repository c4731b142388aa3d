package service

import (
	"context"
	"errors"
	"fmt"
	"strings"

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
	rec, err := naming.Find(ctx, r.gate.cat, name)
	if err != nil {
		return err
	}
	if rec.Kind != catalog.KindFS {
		return notOwner
	}
	list, err := r.gate.versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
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

// createVersion keeps users from making the hidden versions of mirrors, which only a mirror deletes.
func (r rights) createVersion(ctx context.Context, q *atollv1.CreateVersionRequest) error {
	if err := r.own(ctx, q.Media...); errors.Is(err, atoll.ErrDenied) && savesBeforeRestore(q) {
		return r.saveAsGrantee(ctx, q.Media[0], err)
	} else if err != nil {
		return err
	}
	for key := range q.Properties {
		if strings.HasPrefix(key, "atoll.mirror-") {
			return fmt.Errorf("property %.64q is for mirrors: %w", key, atoll.ErrDenied)
		}
	}
	return nil
}
