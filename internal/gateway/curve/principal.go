package curve

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// principal returns the principal of a Curve user. Curve has one administrator, root: the cluster's other
// administrators are plain users here, because a name alone may be believed (R2).
func principal(user string) auth.Principal {
	return auth.Principal{Name: user, Admin: user == rootUser}
}

// actingAs returns a context for the backend's calls of an authenticated user.
func actingAs(ctx context.Context, user string) context.Context {
	return api.WithCaller(ctx, principal(user).Caller())
}

// serving is actingAs for the user of a request, whom its events name.
func serving(ctx context.Context, user string) context.Context {
	return actingAs(api.WithUser(ctx, user, principal(user).Admin), user)
}

// asGateway returns a context for what the gateway needs of all users: passwords, the recycle bin,
// and the lists of snapshots and tasks, which Curve selects by who made them.
func asGateway(ctx context.Context) context.Context { return actingAs(ctx, rootUser) }

// owns reports whether the caller may change what belongs to owner.
func (in *call) owns(owner string) bool { return principal(in.Owner).May(auth.Manage, owner) }

// isRoot reports whether the caller may do everything.
func (in *call) isRoot() bool { return principal(in.Owner).Admin }
