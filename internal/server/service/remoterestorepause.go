package service

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/catalog"
)

// pauseAccess has the operator review the passwords and keys that a description is about to bring, because the store may
// not have heard of their end. A cluster in use keeps serving its own users, unless the store is known to be of the past.
func (r *clusterRestore) pauseAccess(ctx context.Context, c *offsite.Cluster, store catalog.Remote, inUse bool) (err error) {
	hasLogins := len(c.AccessKeys)+len(c.SignOnKeys) > 0 || slices.ContainsFunc(c.Users, func(u offsite.User) bool { return u.Hash != "" })
	if !hasLogins || store.UsersFrom == c.ID {
		return nil
	}
	spared := false
	if inUse && store.AsOf.IsZero() { // Media alone prove nothing: a Redis client creates one by reconnecting.
		if spared, err = r.hasOwnLogins(ctx); err != nil {
			return err
		}
	}
	if r.review, err = r.b.cat.PauseAccess(ctx, c.Time, !spared); err == nil {
		r.note(`no %spassword or key is accepted until root has reviewed them with "atoll cluster resume"`, either(r.review != "", "restored ", ""))
	}
	return err
}

// hasOwnLogins reports whether a pause would shut out anybody who can use this cluster now.
func (r *clusterRestore) hasOwnLogins(ctx context.Context) (bool, error) {
	users, err := r.b.cat.Users(ctx)
	if err != nil {
		return false, err
	}
	keys, err := r.b.cat.AccessKeys(ctx)
	return len(keys) > 0 || slices.ContainsFunc(users, func(u catalog.User) bool { return u.Hash != "" || u.SignOn != nil }), err
}
