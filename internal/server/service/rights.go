package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// The API grants these permissions:
//
//   - root and administrators: everything;
//   - a user: everything with the volumes and directories it owns; make new ones in
//     the root of the tree and in directories it owns, which are then its own; take
//     its own things back from the trash or purge them; change its own password;
//     look at the state of the cluster. Lists show it only what is its own or granted to it;
//   - a user with a directory: the same, but it creates only there (userdirectory.go);
//   - a viewer: look at the state of the cluster, its events and its load.
//
// Limits of operations, owners, settings, join tokens and other users are the
// administrators'. The table in rpcs.go says it for each call; here are its rules.
//
// The calls that gateways make are authorized here too (frontend.Control).

// Gate implements api.Rights by the table in rpcs.go.
type Gate struct {
	cat       *catalog.Catalog
	rpcs      rpcTable
	logins    *auth.Service
	versions  *manage.Versions
	tasks     *taskService
	sharedURL func(*atollv1.Volume) string
	note      func(context.Context, catalog.Event)
}

// Authorize implements api.Rights.
func (gate *Gate) Authorize(ctx context.Context, who api.Caller, request any) error {
	if err := gate.checkRow(ctx, who, request); err != nil {
		return err
	}
	if err := checkFields(request); err != nil {
		return err
	}
	if err := gate.guardLocks(ctx, who, request); err != nil {
		return err
	}
	return gate.checkNewName(ctx, who, request)
}

// checkRow applies the request's row of the table.
func (gate *Gate) checkRow(ctx context.Context, who api.Caller, request any) error {
	row, err := gate.rpcs.of(request)
	if err != nil || who.Root || row.who == anyone {
		return err
	}
	r := rights{gate, who.Name, who.Dir}
	if r.principal().Anonymous() {
		return fmt.Errorf("not logged in: %w", atoll.ErrDenied)
	}
	switch {
	case who.Viewer && !row.viewers:
		return auth.RefuseViewer(who.Name)
	case row.who == admins && !who.Viewer:
		return onlyAdmins()
	case row.who == owner:
		err = r.own(ctx, row.names(request)...)
	case row.who == writers:
		err = r.permit(ctx, auth.Write, row.names(request))
	case row.who == readers:
		err = r.permit(ctx, auth.Read, row.names(request))
	}
	if err != nil || row.rule == nil {
		return err
	}
	return row.rule(r, ctx, request)
}

func onlyAdmins() error {
	return api.WithHint(fmt.Errorf("only administrators may do this: %w", atoll.ErrDenied), "ask an administrator or root")
}

// rights checks the permissions of one user.
type rights struct {
	gate *Gate
	user string
	dir  string // dir is the user's auth.Principal.Dir.
}

// mine returns ErrDenied for an object of another owner.
func (r rights) mine(what, name, owner string) error {
	return r.principal().Check(auth.Manage, what, name, owner)
}

// principal returns the user. The rules are not applied to administrators.
func (r rights) principal() auth.Principal { return auth.Principal{Name: r.user, Dir: r.dir} }

// own returns ErrDenied if one of these media, NAME or NAME@VERSION, belongs to another user. The call
// itself reports missing media.
func (r rights) own(ctx context.Context, names ...string) error {
	return r.permit(ctx, auth.Manage, names)
}

// permit is own for any action.
func (r rights) permit(ctx context.Context, act auth.Action, names []string) error {
	for _, name := range names {
		name, _, _ = strings.Cut(name, "@")
		m, err := r.gate.cat.MediumByName(ctx, name)
		switch {
		case errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrInvalid):
		case err != nil:
			return err
		default:
			if err := r.gate.logins.Permit(ctx, r.principal(), auth.Credential{}, act, naming.KindName(m.Kind), m); err != nil {
				return err
			}
		}
	}
	return nil
}

// ownPath is own for a directory or a medium.
func (r rights) ownPath(ctx context.Context, path string) error {
	e, err := r.gate.cat.Entry(ctx, path)
	if err != nil {
		return naming.UnlessMissing(err)
	}
	return r.ownEntry(e)
}

func (r rights) ownEntry(e catalog.Entry) error {
	if e.Medium != nil {
		return r.mine(naming.KindName(e.Medium.Kind), e.Path, e.Medium.Owner)
	}
	return r.mine("directory", e.Path, e.Dir.Owner)
}

// ownTrashed finds a medium in the trash, which must be the user's.
func (r rights) ownTrashed(ctx context.Context, id, path string) (catalog.Medium, error) {
	m, err := manage.FindTrashed(ctx, r.gate.cat, id, path, r.user)
	if err == nil {
		err = r.mine("volume", m.Name, m.Owner)
	}
	return m, err
}

// place returns ErrDenied if the nearest existing directory above path belongs to another user. kind
// is the kind of the new medium, or empty for a directory.
func (r rights) place(ctx context.Context, path string, kind catalog.MediumKind) error {
	if r.principal().Keeps(path) {
		return nil
	}
	if naming.InMiMeiDir(path) {
		return naming.RefuseReserved(path, "MiMei")
	}
	if err := r.confined(ctx, path, kind); err != nil {
		return err
	}
	if name, ok := strings.CutPrefix(path, catalog.HomeOf(r.user)+"/"); ok && kind == catalog.KindDB && atoll.IsNumberedDatabase(name) {
		return nil // These names are the user's, whoever has made the directory.
	}
	for p := catalog.ParentPath(path); p != ""; p = catalog.ParentPath(p) {
		e, err := r.gate.cat.Entry(ctx, p)
		if errors.Is(err, atoll.ErrNotExist) {
			continue
		}
		if err != nil {
			return naming.UnlessMissing(err)
		}
		return r.ownEntry(e)
	}
	return nil
}

// placeLike is place for a medium of the same kind as source, NAME or NAME@VERSION.
func (r rights) placeLike(ctx context.Context, path, source string) error {
	source, _, _ = strings.Cut(source, "@")
	m, err := r.gate.cat.MediumByName(ctx, source)
	if naming.UnlessMissing(err) != nil {
		return err
	}
	return r.place(ctx, path, m.Kind)
}

// owner fills in the owner of something new at path, who is the caller.
func (r rights) owner(path string, owner *string) error {
	if r.principal().Keeps(path) {
		return nil
	}
	if *owner == "" {
		*owner = r.user
	}
	if !r.principal().May(auth.Manage, *owner) {
		return api.WithHint(fmt.Errorf("create for user %q: %w", *owner, atoll.ErrDenied), "only administrators may create media for other users")
	}
	return nil
}

func (r rights) createVolume(ctx context.Context, q *atollv1.CreateVolumeRequest) error {
	if err := r.owner(q.Name, &q.Owner); err != nil {
		return err
	}
	return r.place(ctx, q.Name, cmp.Or(catalog.MediumKind(q.Kind), catalog.KindVolume))
}

func (r rights) checkVolume(ctx context.Context, q *atollv1.CheckVolumeRequest) error {
	if q.Id == "" {
		return r.own(ctx, q.Name)
	}
	_, err := r.ownTrashed(ctx, q.Id, "")
	return err
}

func (r rights) cloneVersion(ctx context.Context, q *atollv1.CloneVersionRequest) error {
	if err := r.owner(q.Name, &q.Owner); err != nil {
		return err
	}
	return r.placeLike(ctx, q.Name, q.Source)
}

func (r rights) makeDirectory(ctx context.Context, q *atollv1.MakeDirectoryRequest) error {
	if err := r.owner(q.Path, &q.Owner); err != nil {
		return err
	}
	return r.place(ctx, q.Path, "")
}

func (r rights) removeDirectory(ctx context.Context, q *atollv1.RemoveDirectoryRequest) error {
	return r.ownPath(ctx, q.Path)
}

func (r rights) listDirectory(ctx context.Context, q *atollv1.ListDirectoryRequest) error {
	return r.seePath(ctx, q.Path)
}

func (r rights) getEntry(ctx context.Context, q *atollv1.GetEntryRequest) error {
	e, err := findEntry(ctx, r.gate.cat, q)
	if err != nil || e.Path == "" {
		return err
	}
	return r.seeEntry(ctx, e)
}

func (r rights) rename(ctx context.Context, q *atollv1.RenameRequest) error {
	if err := r.placeLike(ctx, q.To, q.From); err != nil || !q.Replace {
		return err
	}
	return r.own(ctx, q.To)
}

func (r rights) restoreTrash(ctx context.Context, q *atollv1.RestoreTrashRequest) error {
	m, err := r.ownTrashed(ctx, q.Id, q.Path)
	if err != nil {
		return err
	}
	q.Id = m.ID.String() // Another user's medium may be removed from the same path later.
	return r.place(ctx, cmp.Or(q.NewPath, m.Name), m.Kind)
}

func (r rights) purgeTrash(ctx context.Context, q *atollv1.PurgeTrashRequest) error {
	if q.Id == "" {
		return api.WithHint(fmt.Errorf("purge other users' media too: %w", atoll.ErrDenied), "name one of your own volumes")
	}
	_, err := r.ownTrashed(ctx, q.Id, "")
	return err
}

func (r rights) updateUser(_ context.Context, q *atollv1.UpdateUserRequest) error {
	if q.Name != r.user || q.Strict != nil || q.Admin != nil {
		return onlyAdmins()
	}
	return nil
}

func (r rights) certifyUser(_ context.Context, q *atollv1.CertifyUserRequest) error {
	if q.Name != r.user {
		return onlyAdmins()
	}
	return nil
}

func (r rights) revokeCertificate(_ context.Context, q *atollv1.RevokeCertificateRequest) error {
	if q.Name != r.user || q.Server != "" {
		return onlyAdmins()
	}
	return nil
}

func (r rights) getTask(ctx context.Context, q *atollv1.GetTaskRequest) error {
	return r.ownTask(ctx, q.Id)
}

func (r rights) cancelTask(ctx context.Context, q *atollv1.CancelTaskRequest) error {
	return r.ownTask(ctx, q.Id)
}

// ownTask returns ErrDenied unless a task concerns one of the caller's media.
func (r rights) ownTask(ctx context.Context, id string) error {
	t, err := r.gate.tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: id})
	if err != nil {
		return err
	}
	if own, err := r.owns(ctx, t.Medium); err != nil || own {
		return err
	}
	return onlyAdmins()
}

// owns reports whether a medium exists and belongs to the caller.
func (r rights) owns(ctx context.Context, name string) (bool, error) {
	m, err := r.gate.cat.MediumByName(ctx, name)
	return err == nil && r.principal().May(auth.Read, m.Owner), naming.UnlessMissing(err)
}

// filterChildren removes the clones that belong to other users.
func (r rights) filterChildren(ctx context.Context, list *atollv1.ListChildrenResponse) error {
	var mine []*atollv1.Child
	for _, c := range list.Children {
		id, err := atoll.ParseMediumID(c.Id)
		if err != nil {
			return err
		}
		m, err := r.gate.cat.Medium(ctx, id)
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
		if r.principal().May(auth.Read, m.Owner) {
			mine = append(mine, c)
		}
	}
	list.Children = mine
	return nil
}

// filterClones removes from the versions of one medium the names of other users' clones.
func (r rights) filterClones(ctx context.Context, versions []*atollv1.Version) error {
	if !slices.ContainsFunc(versions, func(v *atollv1.Version) bool { return len(v.Children) > 0 }) {
		return nil
	}
	id, err := atoll.ParseMediumID(versions[0].MediumId)
	if err != nil {
		return err
	}
	var own atollv1.ListChildrenResponse
	if own.Children, err = manage.Clones(ctx, r.gate.cat, id); err != nil {
		return err
	}
	if err := r.filterChildren(ctx, &own); err != nil {
		return err
	}
	names := map[uint64][]string{}
	for _, c := range own.Children {
		names[c.Version] = append(names[c.Version], c.Name)
	}
	for _, v := range versions {
		v.Children = names[v.Number]
	}
	return nil
}

// Conceal implements api.Rights.
func (gate *Gate) Conceal(ctx context.Context, who api.Caller, response any) error {
	if v, ok := response.(*atollv1.Volume); ok {
		if err := gate.logins.BindKeys(ctx, who, v); err != nil {
			return err
		}
		if who.Member == "" { // Only the server that the client has called binds its key.
			v.SharedUrl = gate.sharedURL(v)
		}
	}
	if who.Root {
		return nil
	}
	user := rights{gate, who.Name, who.Dir}
	other := func(owner string) bool { return !user.principal().May(auth.Read, owner) }
	switch r := response.(type) {
	case *atollv1.GetStatusResponse:
		if !who.Viewer {
			r.Kept, r.Remotes, r.Unprotected = nil, nil, nil
		}
	case *atollv1.Volume:
		slices.Reverse(r.Urls) // The socket is for the server's user; it comes last.
		return user.markVolume(ctx, r)
	case *atollv1.Entry:
		return user.markEntry(ctx, r)
	case *atollv1.ListVolumesResponse:
		return user.filterVolumes(ctx, &r.Volumes)
	case *atollv1.CountMediaResponse:
		return user.filterVolumes(ctx, &r.Volumes)
	case *atollv1.ListDirectoryResponse:
		return user.filterEntries(ctx, r)
	case *atollv1.ListGrantsResponse:
		r.Grants = slices.DeleteFunc(r.Grants, func(g *atollv1.Grant) bool { return other(g.Owner) && (other(g.User) || g.Trashed) })
	case *atollv1.ListTrashResponse:
		r.Entries = slices.DeleteFunc(r.Entries, func(e *atollv1.TrashEntry) bool { return other(e.Owner) })
	case *atollv1.ListUsersResponse:
		r.Users = slices.DeleteFunc(r.Users, func(u *atollv1.User) bool { return other(u.Name) })
	case *atollv1.ListAccessKeysResponse:
		r.Keys = slices.DeleteFunc(r.Keys, func(k *atollv1.AccessKey) bool { return other(k.User) })
	case *atollv1.ListVersionsResponse:
		hideImportIDs(r.Versions)
		return user.filterClones(ctx, r.Versions)
	case *atollv1.ListChildrenResponse:
		return user.filterChildren(ctx, r)
	case *atollv1.ListClientsResponse:
		filterClients(r, who.Name)
	case *atollv1.ListTasksResponse:
		var mine []*atollv1.Task
		for _, t := range r.Tasks {
			own, err := user.owns(ctx, t.Medium)
			if err != nil {
				return err
			}
			if own || who.Viewer {
				mine = append(mine, t)
			}
		}
		r.Tasks = mine
	}
	return nil
}

// checkNewName applies CheckReserved to the name that a request gives to something, if it does.
// Mirrors and restores from a remote learn their owners later, and call CheckReserved then.
func (gate *Gate) checkNewName(ctx context.Context, who api.Caller, request any) error {
	var path, owner, source string
	switch q := request.(type) {
	case *atollv1.CreateVolumeRequest:
		path, owner = q.Name, q.Owner
	case *atollv1.MakeDirectoryRequest:
		path, owner = q.Path, q.Owner
	case *atollv1.CloneVersionRequest:
		path, owner, source = q.Name, q.Owner, q.Source
	case *atollv1.RenameRequest:
		path, source = q.To, q.From
	case *atollv1.RestoreTrashRequest:
		m, err := manage.FindTrashed(ctx, gate.cat, q.Id, q.Path, "")
		if err != nil {
			return err
		}
		path, owner = cmp.Or(q.NewPath, m.Name), m.Owner
	default:
		return nil
	}
	if !who.Root {
		owner = cmp.Or(owner, who.Name)
	}
	if name, _, _ := strings.Cut(source, "@"); owner == "" && name != "" {
		m, err := gate.cat.MediumByName(ctx, name)
		if err != nil {
			return naming.UnlessMissing(err) // The call reports a missing source.
		}
		owner = m.Owner
	}
	return naming.CheckReserved(ctx, gate.cat, path, cmp.Or(owner, catalog.Root))
}
