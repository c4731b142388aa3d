package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// These are the values of a grant's access in the API.
const (
	accessNone  = "none"
	accessRead  = "read"
	accessWrite = "write"
)

// SetGrant implements api.Names.
func (b *Backend) SetGrant(ctx context.Context, r *atollv1.SetGrantRequest) (*atollv1.Grant, error) {
	if !slices.Contains([]string{accessNone, accessRead, accessWrite}, r.Access) {
		return nil, fmt.Errorf("access %.40q: want read, write or none: %w", r.Access, atoll.ErrInvalid)
	}
	e, err := b.findToGrant(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	u, err := b.cat.User(ctx, r.User)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, `an administrator creates users with "atoll user add"`)
	}
	if err != nil {
		return nil, err
	}
	g := grantOn(e)
	g.Write = r.Access == accessWrite
	if r.Access == accessNone {
		err = b.cat.WithdrawGrants(ctx, []catalog.User{u}, g.SameTarget)
	} else if err = checkGrantee(u, e.Path, g.Owner); err == nil {
		err = b.cat.SetGrant(ctx, u, g)
	}
	if err != nil {
		return nil, err
	}
	// Access keys are cached with their user's grants. The change needs its event even if the caller leaves now.
	_ = retry.Sleep(ctx, atoll.S3RevokeWait)
	out := &atollv1.Grant{Path: e.Path, Kind: "dir", Owner: g.Owner, User: u.Name, Access: r.Access}
	if e.Medium != nil {
		out.Kind = string(e.Medium.Kind)
	}
	return out, nil
}

// findToGrant returns the entry of a path. It checks the owner again, because the path may have
// passed to another user since the call was authorized.
func (b *Backend) findToGrant(ctx context.Context, path string) (catalog.Entry, error) {
	if path == "" {
		return catalog.Entry{}, fmt.Errorf("a grant needs a medium, or a directory below the top: %w", atoll.ErrInvalid)
	}
	e, err := b.cat.Entry(ctx, path)
	who := auth.Caller(ctx)
	if err == nil && !who.Anonymous() && !who.Admin { // Calls within the process have no caller.
		err = rights{b, who.Name, who.Dir}.ownEntry(e)
	}
	return e, err
}

// grantOn returns a read grant for an entry.
func grantOn(e catalog.Entry) catalog.Grant {
	if e.Medium != nil {
		return catalog.Grant{Medium: e.Medium.ID, Owner: cmp.Or(e.Medium.Owner, catalog.Root)}
	}
	return catalog.Grant{Directory: e.Path, Owner: e.Dir.Owner}
}

// checkGrantee refuses a grant that would not mean what it says.
func checkGrantee(u catalog.User, path, owner string) error {
	var why string
	switch {
	case inMiMeiDir(path):
		why = "MiMei keeps the rights to its own media; use MMSetRight"
	case u.Name == owner:
		why = "that is its owner"
	case u.Admin:
		why = "an administrator has access to everything"
	case u.Viewer:
		why = "a viewer sees no data"
	case u.Directory != "":
		why = "that user is limited to a directory"
	default:
		return nil
	}
	return fmt.Errorf("grant %q to user %q: %s: %w", path, u.Name, why, atoll.ErrInvalid)
}

// ListGrants implements api.Names.
func (b *Backend) ListGrants(ctx context.Context, r *atollv1.ListGrantsRequest) (*atollv1.ListGrantsResponse, error) {
	e, err := b.cat.Entry(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	users, err := b.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	for i, u := range users {
		users[i].Grants = slices.DeleteFunc(u.Grants, func(g catalog.Grant) bool { return r.Path != "" && !entryObject(e).CoveredBy(g) })
	}
	grants, err := b.describeGrants(ctx, users)
	return &atollv1.ListGrantsResponse{Grants: grants}, err
}

// describeGrants returns those grants of some users that are in force, ordered by path and user.
func (b *Backend) describeGrants(ctx context.Context, users []catalog.User) (list []*atollv1.Grant, err error) {
	var all []catalog.Grant
	for _, u := range users {
		all = append(all, u.Grants...)
	}
	media, err := b.cat.GrantedMedia(ctx, all)
	if err != nil {
		return nil, err
	}
	for _, u := range users {
		for _, g := range u.Grants {
			out := &atollv1.Grant{Path: g.Directory, Kind: "dir", Owner: g.Owner, User: u.Name, Access: accessRead}
			if g.Write {
				out.Access = accessWrite
			}
			m := media[g.Medium]
			if auth.MediumObject(m).CoveredBy(g) {
				out.Path, out.Kind = m.Name, string(m.Kind)
			}
			if out.Path != "" {
				list = append(list, out)
			}
		}
	}
	slices.SortFunc(list, func(x, y *atollv1.Grant) int { return cmp.Or(cmp.Compare(x.Path, y.Path), cmp.Compare(x.User, y.User)) })
	return list, nil
}

// withdrawGrants takes the grants that match from all users. It precedes the change that outdates
// them, so that a failure between the two leaves none behind.
func (b *Backend) withdrawGrants(ctx context.Context, match func(catalog.Grant) bool) error {
	users, err := b.cat.Users(ctx)
	if err != nil {
		return err
	}
	return b.cat.WithdrawGrants(ctx, users, match)
}

// withdrawIfEmpty withdraws the grants for a directory that is about to be removed. They would
// cover the next one of its name.
func (b *Backend) withdrawIfEmpty(ctx context.Context, path string) error {
	entries, _, err := b.cat.List(ctx, path, "", 1)
	if err != nil {
		return unlessMissing(err)
	}
	if len(entries) > 0 && path != "" {
		return fmt.Errorf("remove directory %q: it is not empty: %w", path, atoll.ErrBusy)
	}
	return b.withdrawGrants(ctx, catalog.Grant{Directory: path}.SameTarget)
}

// withdrawGrantsOf withdraws the grants that a user who is about to be removed has given.
func (b *Backend) withdrawGrantsOf(ctx context.Context, owner string) error {
	_, err := b.cat.User(ctx, owner)
	if err != nil || owner == catalog.Root { // The removal is refused.
		return unlessMissing(err)
	}
	return b.withdrawGrants(ctx, func(g catalog.Grant) bool { return g.Owner == owner })
}

// grantEvent is the event of a call that has set a grant.
func grantEvent(g *atollv1.Grant) catalog.Event {
	var kind catalog.MediumKind
	if g.GetKind() != "dir" {
		kind = catalog.MediumKind(g.GetKind())
	}
	if g.GetAccess() == accessNone {
		return callEvent(g.GetPath(), kind, "withdraw the grant of user %s", g.GetUser())
	}
	return callEvent(g.GetPath(), kind, "grant %s access to user %s", g.GetAccess(), g.GetUser())
}

func (r rights) setGrant(ctx context.Context, q *atollv1.SetGrantRequest) error {
	return r.ownPath(ctx, q.Path)
}

func (r rights) listGrants(ctx context.Context, q *atollv1.ListGrantsRequest) error {
	return r.seePath(ctx, q.Path)
}
