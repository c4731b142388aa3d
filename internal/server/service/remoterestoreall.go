package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// RestoreFromRemote checks all named copies before the first is
// started. With q.All, what cannot be restored is left out with a note.
func (svc *remoteService) RestoreFromRemote(ctx context.Context, q *atollv1.RestoreFromRemoteRequest) (*atollv1.RemoteTasks, error) {
	q.All = q.All || q.Live
	if q.All == (len(q.Copies) > 0) || q.NewName != "" && len(q.Copies) != 1 {
		return nil, fmt.Errorf("restore: want either copies or all, and a new name only for a single copy: %w", atoll.ErrInvalid)
	}
	if err := cmp.Or(checkCount(len(q.Copies), 0), checkRemoteRate(q.Rate), checkAllowHoles(q)); err != nil {
		return nil, err
	}
	if q.Redundancy != "" {
		if _, err := svc.policies.Redundancy(q.Redundancy, 0); err != nil {
			return nil, err
		}
	}
	store, err := openStore(ctx, svc.cat, q.Remote, false)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	plan, err := svc.restorer.Plan(ctx, store, q)
	if err != nil {
		return nil, err
	}
	out := &atollv1.RemoteTasks{}
	if q.All && !q.MediaOnly {
		svc.restoreCluster(ctx, store, q, plan, out)
	}
	return svc.restorer.Start(ctx, store, q, plan, out)
}

// maxClusterNotes bounds the notes about users, directories and rules.
const maxClusterNotes = 1000

// clusterRestore creates the users, access keys, settings, directories and rules of a stored description. It changes
// nothing that exists, and an entry that fails does not stop the others.
type clusterRestore struct {
	svc    *remoteService
	remote string
	out    *atollv1.RemoteTasks
	// users has the names of the description's users, and media those of the live media to be restored.
	users, media map[string]bool
	review       string // review ties the restored users and keys to a pause of access.
}

// restoreCluster restores what the cluster of a plan's copies had besides media, and reports in out.
// It comes before the media, so that none is ever there without its owner's restrictions.
func (svc *remoteService) restoreCluster(ctx context.Context, store *offsite.Store, q *atollv1.RestoreFromRemoteRequest, plan offsite.Plan, out *atollv1.RemoteTasks) {
	r := &clusterRestore{svc: svc, remote: q.Remote, out: out, users: map[string]bool{}, media: map[string]bool{}}
	out.Cluster = &atollv1.RestoredCluster{}
	c, note, err := store.ChooseCluster(ctx, svc.cat.State().Cluster.ID.String(), plan.Clusters)
	r.leaveOut(err)
	if note != "" {
		r.note("%s", note)
	}
	if c == nil {
		return
	}
	out.Cluster.Id, out.Cluster.Time = c.ID, timestamppb.New(c.Time)
	for _, planned := range plan.Copies {
		r.media[planned.Location.Name] = !planned.Location.Deleted
	}
	r.leaveOut(r.restoreUsers(ctx, c, q.Cluster != ""))
	if len(out.Cluster.Users) > 0 && !store.Encrypted() {
		r.note(`an unencrypted store keeps no passwords or admins: see "atoll user passwd"`)
	}
	for _, note := range c.LeftOut.Notes() {
		r.note("%s", note)
	}
	for _, d := range c.Directories {
		if other, err := r.isOtherPerson(ctx, c, d.Owner); err != nil {
			r.leaveOut(err)
			continue
		} else if other {
			d.Owner = catalog.Root
		}
		r.leaveOut(r.restoreDirectory(ctx, d))
		if ctx.Err() != nil {
			return
		}
	}
	for _, rule := range c.Rules {
		r.leaveOut(r.restoreRule(ctx, rule))
	}
}

// isOtherPerson reports whether a name belongs to a user who is not the description's user.
func (r *clusterRestore) isOtherPerson(ctx context.Context, c *offsite.Cluster, name string) (bool, error) {
	here, err := r.svc.cat.User(ctx, name)
	if err != nil || name == catalog.Root {
		return false, naming.UnlessMissing(err)
	}
	return !slices.ContainsFunc(c.Users, func(saved offsite.User) bool { return saved.Name == name && saved.Is(here) }), nil
}

func (r *clusterRestore) note(format string, args ...any) {
	if len(r.out.Notes) < maxClusterNotes {
		r.out.Notes = append(r.out.Notes, fmt.Sprintf(format, args...))
	}
}

// leaveOut records an error, if there is one.
func (r *clusterRestore) leaveOut(err error) {
	if err != nil {
		r.out.Cluster.Omitted++
		r.out.OmittedCode = cmp.Or(r.out.OmittedCode, api.KindName(err))
		r.note("left out: %v", err)
	}
}

// restoreUsers restores a cluster's users, access keys and settings once, so that a repeated restore does
// not bring back one that was removed since. A cluster in use takes administrators only from a cluster that was named.
func (r *clusterRestore) restoreUsers(ctx context.Context, c *offsite.Cluster, named bool) error {
	rec, err := r.svc.cat.Remote(ctx, r.remote)
	if err != nil {
		return err
	}
	inUse, complete := false, true
	err = r.svc.cat.EachMedium(ctx, "", func(m catalog.Medium) { inUse = inUse || m.RestoredFrom == "" })
	if err != nil {
		return err
	}
	if err := r.pauseAccess(ctx, c, rec, inUse); err != nil {
		return err
	}
	for _, u := range c.Users {
		have, err := r.svc.cat.User(ctx, u.Name)
		customized := u.Hash != "" || u.Strict || u.Quota != 0
		// Root has no record until it is changed, and an unencrypted store may have kept nothing of it.
		changesRoot := u.Name == catalog.Root && have.Rev == 0 && customized
		missing := errors.Is(err, atoll.ErrNotExist)
		changesAdmins := u.Admin && missing || changesRoot
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case rec.UsersFrom == c.ID:
			r.users[u.Name] = true
			if missing {
				r.note("passed over: user %.80q: the users were restored before", u.Name)
			}
		case inUse && !named && changesAdmins:
			complete = false
			r.leaveOut(fmt.Errorf("administrator %.80q: this cluster has media of its own; repeat with --from %.8s: %w", u.Name, c.ID, atoll.ErrInvalid))
		case inUse && !named && u.Name == catalog.Root:
			r.users[u.Name] = true
		default:
			if err := r.restoreUser(ctx, u); err != nil {
				complete = false
				r.leaveOut(fmt.Errorf("user %.80q: %w", u.Name, err))
			}
		}
	}
	again, trusted := rec.UsersFrom == c.ID, named || !inUse
	if !again {
		r.restoreSettings(ctx, c, trusted)
	}
	finished, err := r.restoreKeys(ctx, c, again, trusted)
	if err == nil && complete && finished {
		_, err = r.svc.cat.UpdateRemote(ctx, r.remote, func(rec *catalog.Remote) { rec.UsersFrom = c.ID })
	}
	return err
}

func (r *clusterRestore) restoreUser(ctx context.Context, saved offsite.User) error {
	u := catalog.User{
		Name: saved.Name, Hash: saved.Hash, Strict: saved.Strict, Admin: saved.Admin, Viewer: saved.Viewer,
		Quota: max(saved.Quota, 0), Directory: saved.Directory, Created: saved.Created, Salt: saved.Salt, Review: r.review,
	}
	err := restoreSignOn(&u, saved)
	err = cmp.Or(err, checkViewer(u), naming.CheckForeignUser(ctx, r.svc.cat, u))
	if err != nil {
		return err
	}
	r.users[u.Name] = true
	if _, err = r.svc.cat.ImportUser(ctx, u); err == nil {
		r.out.Cluster.Users = append(r.out.Cluster.Users, u.Name)
		r.svc.note(ctx, catalog.CallEvent(u.Name, "", "restore user%s", describeRole(u.Admin, u.Viewer)))
		if u.Admin {
			r.note("restored the administrator %q", u.Name)
		}
	}
	if !errors.Is(err, atoll.ErrExist) {
		return explainOwner(err)
	}
	have, err := r.svc.cat.User(ctx, u.Name)
	if err == nil && !saved.Is(have) {
		r.note(`user %q may be another person here, so root gets the restored directories and media of that user; "atoll chown" passes them on`, u.Name)
	} else if err == nil && !have.Created.Equal(u.Created) {
		r.note("user %q is left as it is, and owns the restored media of that user", u.Name)
	}
	return err
}

// restoreSettings sets what is not set here. Unless the description is trusted, it only names the values.
func (r *clusterRestore) restoreSettings(ctx context.Context, c *offsite.Cluster, trusted bool) {
	have := settings.OverrideValues(r.svc.cat.State().Overrides)
	for _, name := range slices.Sorted(maps.Keys(c.Settings)) {
		switch value := c.Settings[name]; {
		case have[name] == value:
		case have[name] != "":
			r.note("setting %.40q is left as it is; it was %.40q", name, value)
		case !trusted:
			r.note("passed over: setting %.40q, which was %.40q: this cluster has media of its own", name, value)
		default:
			_, err := r.svc.cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: name, Value: value})
			r.leaveOut(err)
			if err == nil {
				r.out.Cluster.Settings = append(r.out.Cluster.Settings, name+"="+value)
			}
		}
	}
}

func (r *clusterRestore) restoreDirectory(ctx context.Context, d offsite.Directory) error {
	if err := cmp.Or(catalog.ValidateDirectory(d.Path), catalog.CheckUserName(d.Owner)); err != nil {
		return err
	}
	if slices.ContainsFunc(offsite.Directories(d.Path+"/"), func(path string) bool { return r.media[path] }) {
		r.note("passed over: directory %q: a restored medium needs the name", d.Path)
		return nil
	}
	e, err := r.svc.cat.Entry(ctx, d.Path)
	if e.Dir != nil && e.Dir.Owner != d.Owner {
		r.note("directory %q is left as it is: it belongs to %q, not to %q", d.Path, e.Dir.Owner, d.Owner)
	}
	if e.Dir != nil || naming.UnlessMissing(err) != nil {
		return err
	}
	// If the original cluster had the user too, an administrator there has given the directory away.
	if top, _, _ := strings.Cut(d.Path, "/"); !r.users[top] {
		if err := naming.CheckReserved(ctx, r.svc.cat, d.Path, d.Owner); err != nil {
			return err
		}
	}
	if _, err := r.svc.cat.MakeDirectory(ctx, d.Path, d.Owner, false); err != nil {
		return err
	}
	r.out.Cluster.Directories++
	return nil
}

// restoreRule adds a rule, paused. It never adds a remote: which addresses the servers contact,
// and with which credentials, is not for a store to say.
func (r *clusterRestore) restoreRule(ctx context.Context, saved offsite.SavedRule) error {
	if _, err := settings.ParseScheduleAt(saved.Keep, saved.At, saved.TimeZone); err != nil {
		return fmt.Errorf("rule %.80q: %w", saved.Name, err)
	}
	rule := catalog.RemoteRule{Name: saved.Name, Remote: r.remote, Paths: saved.Paths, Keep: saved.Keep, RuleOptions: saved.RuleOptions, Paused: true}
	if saved.Store != "" {
		rule.Remote = storeAt(r.svc.cat.State(), saved.Store)
		if rule.Remote == "" {
			r.note("passed over: rule %.80q: add a remote for %.200q, and repeat the restore", saved.Name, saved.Store)
			return nil
		}
	}
	_, err := r.svc.cat.AddRemoteRule(ctx, rule)
	if err == nil {
		r.out.Cluster.Rules = append(r.out.Cluster.Rules, rule.Name)
	}
	if !errors.Is(err, atoll.ErrExist) {
		return err
	}
	have, err := r.svc.cat.RemoteRule(ctx, rule.Name)
	if err == nil && !have.SameSettings(rule) {
		r.note("rule %q is left as it is, and differs from the stored one", rule.Name)
	}
	return err
}

// storeAt returns the name of a store that has an address, or "".
func storeAt(st *catalog.State, address string) string {
	for _, name := range slices.Sorted(maps.Keys(st.Remotes)) {
		if rec := st.Remotes[name]; rec.IsStore() && rec.AsOf.IsZero() && rec.Address == address {
			return name
		}
	}
	return ""
}

// checkAllowHoles refuses a restore with holes that cannot be carried out.
func checkAllowHoles(q *atollv1.RestoreFromRemoteRequest) error {
	switch {
	case q.AllowHoles && q.All:
		return fmt.Errorf("only copies that are named can be restored with holes: %w", atoll.ErrInvalid)
	case q.AllowHoles && q.Versions:
		return fmt.Errorf("a restore with holes cannot include earlier versions: %w", atoll.ErrInvalid)
	}
	return nil
}

// restoreKeys adds the access keys of a description, unless an earlier restore has. If the description
// is not trusted, a key is added only for a user who came from it. finished says that a repeated restore could add no more.
func (r *clusterRestore) restoreKeys(ctx context.Context, c *offsite.Cluster, again, trusted bool) (finished bool, _ error) {
	all := slices.Concat(c.AccessKeys, c.SignOnKeys)
	if len(all) == 0 {
		return true, nil
	}
	keys, err := r.svc.cat.ImportKeys(ctx, r.svc.keys)
	if err != nil {
		return false, err
	}
	finished = true
	saved := map[string]offsite.User{}
	for _, u := range c.Users {
		saved[u.Name] = u
	}
	for i, k := range all {
		if keys.Has(k.ID) || k.Expired() {
			continue
		}
		if again {
			r.note("passed over: access key %.20q: the keys were restored before", k.ID)
			continue
		}
		u, err := r.svc.cat.User(ctx, k.User)
		sameUser := u.Name != catalog.Root && u.Created.Equal(saved[u.Name].Created)
		// A local user is never suspended, so its keys would outlast the person's account at the provider.
		otherAccount := i >= len(c.AccessKeys) && u.Account() != catalog.AccountOf(saved[u.Name].Issuer, saved[u.Name].Subject)
		othersBucket := false
		if err == nil && k.BucketOwner != "" && k.BucketOwner != k.User {
			othersBucket, err = r.isOtherPerson(ctx, c, k.BucketOwner)
		}
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case err != nil:
			err = fmt.Errorf("access key %.20q: %w", k.ID, err)
		case otherAccount || !saved[u.Name].Is(u):
			err = fmt.Errorf("access key %.20q: its user %q %w", k.ID, u.Name, errOtherPerson)
		case othersBucket:
			err = fmt.Errorf("access key %.20q: its bucket's owner %q %w", k.ID, k.BucketOwner, errOtherPerson)
		case !trusted && !sameUser:
			err = fmt.Errorf("access key %.20q: it would act as this cluster's user %q; repeat with --from %.8s: %w", k.ID, u.Name, c.ID, atoll.ErrInvalid)
		default:
			err = keys.Add(ctx, k, u, r.review)
		}
		r.leaveOut(err)
		if err == nil {
			r.out.Cluster.AccessKeys++
			r.svc.note(ctx, catalog.CallEvent(k.ID, "", "restore access key of user %s", u.Name))
		} else if !errors.Is(err, errOtherPerson) {
			finished = false
		}
	}
	return finished, nil
}

// errOtherPerson leaves a key out permanently. To wait for it would let each repeated restore bring back what was removed since.
var errOtherPerson = fmt.Errorf("is another person here; create a new key: %w", atoll.ErrDenied)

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
	if r.review, err = r.svc.cat.PauseAccess(ctx, c.Time, !spared); err == nil {
		r.note(`no %spassword or key is accepted until root has reviewed them with "atoll cluster resume"`, either(r.review != "", "restored ", ""))
	}
	return err
}

// hasOwnLogins reports whether a pause would shut out anybody who can use this cluster now.
func (r *clusterRestore) hasOwnLogins(ctx context.Context) (bool, error) {
	users, err := r.svc.cat.Users(ctx)
	if err != nil {
		return false, err
	}
	keys, err := r.svc.cat.AccessKeys(ctx)
	return len(keys) > 0 || slices.ContainsFunc(users, func(u catalog.User) bool { return u.Hash != "" || u.SignOn != nil }), err
}
