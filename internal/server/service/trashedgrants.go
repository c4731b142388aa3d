package service

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// A medium in the trash keeps its grants, which return with it. Its owner sees and withdraws them under its last path.

// trashedGrants returns those of a user's grants that are for media in the trash which had a path and which who may manage.
func (b *Backend) trashedGrants(ctx context.Context, who auth.Principal, u catalog.User, path string) ([]catalog.Grant, error) {
	media, err := b.cat.GrantedMedia(ctx, u.Grants)
	return slices.DeleteFunc(slices.Clone(u.Grants), func(g catalog.Grant) bool {
		m := media[g.Medium]
		return m.State != catalog.MediumTrashed || m.Name != path || !who.May(auth.Manage, m.Owner)
	}), err
}

// grantor returns the caller. Calls within the process have none, and count as root's.
func grantor(ctx context.Context) auth.Principal {
	if who := auth.Caller(ctx); !who.Anonymous() {
		return who
	}
	return auth.Principal{Name: catalog.Root, Admin: true}
}

// hasTrashedGrant reports whether the caller has given a user a grant for a medium that went to the trash from a path.
func (r rights) hasTrashedGrant(ctx context.Context, user, path string) bool {
	u, err := r.b.cat.User(ctx, user)
	if err != nil {
		return false
	}
	grants, err := r.b.trashedGrants(ctx, r.principal(), u, path)
	return err == nil && len(grants) > 0
}
