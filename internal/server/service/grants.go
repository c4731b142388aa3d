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
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// These are the values of a grant's access in the API.
const (
	accessNone  = "none"
	accessRead  = "read"
	accessWrite = "write"
)

func (svc *namespaceService) SetGrant(ctx context.Context, r *atollv1.SetGrantRequest) (*atollv1.Grant, error) {
	if !slices.Contains([]string{accessNone, accessRead, accessWrite}, r.Access) {
		return nil, fmt.Errorf("access %.40q: want read, write or none: %w", r.Access, atoll.ErrInvalid)
	}
	u, err := svc.cat.User(ctx, r.User)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, `an administrator creates users with "atoll user add"; with single sign-on, the person signs in once instead`)
	}
	if err != nil {
		return nil, err
	}
	change := svc.giveGrant
	if r.Access == accessNone {
		change = svc.withdrawGrant
	}
	out, err := change(ctx, u, r)
	if err != nil {
		return nil, err
	}
	outlastS3Caches(ctx) // Access keys are cached with their user's grants.
	return out, nil
}

func (svc *namespaceService) giveGrant(ctx context.Context, u catalog.User, r *atollv1.SetGrantRequest) (*atollv1.Grant, error) {
	e, err := svc.findToGrant(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	g := grantOn(e)
	g.Write = r.Access == accessWrite
	if err := checkGrantee(u, e.Path, g.Owner); err != nil {
		return nil, err
	}
	return grantMessage(e, r), svc.cat.SetGrant(ctx, u, g)
}

// withdrawGrant withdraws a user's grants for what has a path, and for the media that went to the trash from there.
func (svc *namespaceService) withdrawGrant(ctx context.Context, u catalog.User, r *atollv1.SetGrantRequest) (*atollv1.Grant, error) {
	targets, err := trashedGrants(ctx, svc.cat, grantor(ctx), u, r.Path)
	if err != nil {
		return nil, err
	}
	e, err := svc.findToGrant(ctx, r.Path)
	switch {
	case err == nil:
		targets = append(targets, grantOn(e))
	case len(targets) > 0 && (errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrDenied)):
		var m catalog.Medium
		m, err = svc.cat.Medium(ctx, targets[0].Medium)
		e = catalog.Entry{Path: r.Path, Medium: &m}
	}
	if err != nil {
		return nil, err
	}
	return grantMessage(e, r), svc.cat.WithdrawGrants(ctx, []catalog.User{u}, func(g catalog.Grant) bool { return slices.ContainsFunc(targets, g.SameTarget) })
}

// grantMessage describes the grant that a request has set for an entry.
func grantMessage(e catalog.Entry, r *atollv1.SetGrantRequest) *atollv1.Grant {
	out := &atollv1.Grant{Path: e.Path, Kind: "dir", Owner: grantOn(e).Owner, User: r.User, Access: r.Access}
	if e.Medium != nil {
		out.Kind, out.Trashed = string(e.Medium.Kind), e.Medium.State == catalog.MediumTrashed
	}
	return out
}

// findToGrant returns the entry of a path. It checks the owner again, because the path may have
// passed to another user since the call was authorized.
func (svc *namespaceService) findToGrant(ctx context.Context, path string) (catalog.Entry, error) {
	if path == "" {
		return catalog.Entry{}, fmt.Errorf("a grant needs a medium, or a directory below the top: %w", atoll.ErrInvalid)
	}
	e, err := svc.cat.Entry(ctx, path)
	if who := grantor(ctx); err == nil && !who.Admin {
		err = rights{user: who.Name, dir: who.Dir}.ownEntry(e)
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
	case naming.InMiMeiDir(path):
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

func (svc *namespaceService) ListGrants(ctx context.Context, r *atollv1.ListGrantsRequest) (*atollv1.ListGrantsResponse, error) {
	e, missing := svc.cat.Entry(ctx, r.Path)
	if missing != nil && !errors.Is(missing, atoll.ErrNotExist) {
		return nil, missing
	}
	users, err := svc.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	grants, err := describeGrants(ctx, svc.cat, users)
	if err != nil || r.Path == "" {
		return &atollv1.ListGrantsResponse{Grants: grants}, err
	}
	who := grantor(ctx)
	grants = slices.DeleteFunc(grants, func(g *atollv1.Grant) bool {
		switch {
		case g.Trashed:
			return g.Path != r.Path || !who.May(auth.Manage, g.Owner)
		case missing != nil:
			return true
		case g.Kind == "dir":
			return !entryObject(e).CoveredBy(catalog.Grant{Directory: g.Path, Owner: g.Owner})
		}
		return g.Path != e.Path
	})
	if len(grants) == 0 && missing != nil {
		return nil, missing
	}
	return &atollv1.ListGrantsResponse{Grants: grants}, nil
}

// describeGrants returns those grants of some users that are in force or would return from the trash, ordered by path and user.
func describeGrants(ctx context.Context, cat *catalog.Catalog, users []catalog.User) (list []*atollv1.Grant, err error) {
	var all []catalog.Grant
	for _, u := range users {
		all = append(all, u.Grants...)
	}
	media, err := cat.GrantedMedia(ctx, all)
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
			if (auth.Object{ID: m.ID, Owner: m.Owner}).CoveredBy(g) {
				out.Path, out.Kind, out.Trashed = m.Name, string(m.Kind), m.State == catalog.MediumTrashed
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
func withdrawGrants(ctx context.Context, cat *catalog.Catalog, match func(catalog.Grant) bool) error {
	users, err := cat.Users(ctx)
	if err != nil {
		return err
	}
	return cat.WithdrawGrants(ctx, users, match)
}

// withdrawIfEmpty withdraws the grants for a directory that is about to be removed. They would
// cover the next one of its name.
func (svc *namespaceService) withdrawIfEmpty(ctx context.Context, path string) error {
	entries, _, err := svc.cat.List(ctx, path, "", 1)
	if err != nil {
		return naming.UnlessMissing(err)
	}
	if len(entries) > 0 && path != "" {
		return fmt.Errorf("remove directory %q: it is not empty: %w", path, atoll.ErrBusy)
	}
	return withdrawGrants(ctx, svc.cat, catalog.Grant{Directory: path}.SameTarget)
}

// grantEvent is the event of a call that has set a grant.
func grantEvent(g *atollv1.Grant) catalog.Event {
	var kind catalog.MediumKind
	if g.GetKind() != "dir" {
		kind = catalog.MediumKind(g.GetKind())
	}
	if g.GetAccess() == accessNone {
		return catalog.CallEvent(g.GetPath(), kind, "withdraw the grant of user %s", g.GetUser())
	}
	return catalog.CallEvent(g.GetPath(), kind, "grant %s access to user %s", g.GetAccess(), g.GetUser())
}

func (r rights) setGrant(ctx context.Context, q *atollv1.SetGrantRequest) error {
	err := r.ownPath(ctx, q.Path)
	if err != nil && q.Access == accessNone && r.hasTrashedGrant(ctx, q.User, q.Path) { // Another user has taken the path since.
		return nil
	}
	return err
}

func (r rights) listGrants(ctx context.Context, q *atollv1.ListGrantsRequest) error {
	return r.seePath(ctx, q.Path)
}

// A medium in the trash keeps its grants, which return with it. Its owner sees and withdraws them under its last path.

// trashedGrants returns those of a user's grants that are for media in the trash which had a path and which who may manage.
func trashedGrants(ctx context.Context, cat *catalog.Catalog, who auth.Principal, u catalog.User, path string) ([]catalog.Grant, error) {
	media, err := cat.GrantedMedia(ctx, u.Grants)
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
	u, err := r.gate.cat.User(ctx, user)
	if err != nil {
		return false
	}
	grants, err := trashedGrants(ctx, r.gate.cat, r.principal(), u, path)
	return err == nil && len(grants) > 0
}
