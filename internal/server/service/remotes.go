package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/mirror"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// maxRemoteText bounds a remote's address, region and paths, in bytes.
	maxRemoteText = 1024
	// minRemoteRate is the lowest rate limit. Below it requests would time out.
	minRemoteRate = 64 << 10
)

// remoteService serves RemoteService.
type remoteService struct {
	cat      *catalog.Catalog
	media    *mediaset.Set
	router   *route.Router
	policies *manage.Policies
	versions *manage.Versions
	restorer *offsite.Restorer
	cluster  *clusterService
	keys     *crypt.Keyring
	note     func(context.Context, catalog.Event)
}

// remoteRecord checks the definition of a remote. Its errors do not quote it: a secret may have
// been typed in the wrong place.
func remoteRecord(m *atollv1.Remote) (catalog.Remote, error) {
	r := catalog.Remote{
		Name: m.GetName(), Kind: catalog.RemoteS3, Address: m.GetAddress(), Region: m.GetRegion(), CredentialsFile: m.GetCredentialsFile(),
		KeyFile: m.GetKeyFile(), CAFile: m.GetCaFile(), Rate: m.GetRate(), ReadOnly: m.GetReadOnly(),
		Profile: m.GetProfile(), Proxy: m.GetProxy(), VirtualHost: m.GetVirtualHost(),
	}
	if m.GetAsOf() != nil {
		r.AsOf, r.ReadOnly = m.AsOf.AsTime().Truncate(time.Second), true
	}
	if err := cmp.Or(catalog.ValidateRemoteName(r.Name), checkRemoteRate(r.Rate)); err != nil {
		return r, err
	}
	refuse := func(why, hint string) (catalog.Remote, error) {
		return r, api.WithHint(fmt.Errorf("remote %q: %s: %w", r.Name, why, atoll.ErrInvalid), hint)
	}
	if strings.HasPrefix(r.Address, "atoll://") {
		r.Kind = catalog.RemoteCluster
	} else if objstore.IsDirectory(r.Address) {
		r.Kind = catalog.RemoteDirectory
	}
	paths := []string{r.CredentialsFile, r.KeyFile, r.CAFile}
	hasStoreOptions := r.KeyFile+r.Region != "" || m.GetUnencrypted() || r.ReadOnly
	switch {
	case slices.ContainsFunc(append(paths, r.Address, r.Region, r.Profile, r.Proxy), func(text string) bool { return len(text) > maxRemoteText }):
		return refuse(fmt.Sprintf("its address, region, profile, proxy and paths may have %d bytes each", maxRemoteText), "")
	case slices.ContainsFunc(paths, func(path string) bool { return path != "" && !isPath(path) }):
		return refuse("its files need absolute paths", "the servers read them; give the paths that they have there")
	case r.Kind != catalog.RemoteDirectory && strings.ContainsAny(r.Address, "@?"):
		return refuse("its address must not contain a login or a query", "put the credentials into a file, and name it with --credentials-file")
	case r.Kind == catalog.RemoteDirectory && r.CredentialsFile+r.CAFile+r.Region != "":
		return refuse("a directory has no credentials, CA or region", "")
	case r.Kind != catalog.RemoteS3 && hasS3Options(r):
		return refuse("only an S3 store takes a profile, a proxy or --virtual-host", "")
	case m.GetAsOf() != nil && r.Kind != catalog.RemoteS3:
		return refuse("only an S3 bucket with versioning can be read as of a time", "")
	case m.GetAsOf() != nil && (m.AsOf.CheckValid() != nil || r.AsOf.Unix() <= 0):
		return refuse("want a time after 1970", "")
	case r.Profile != "" && r.CredentialsFile == "":
		return refuse("a profile needs a credentials file", "name it with --credentials-file")
	case strings.ContainsAny(r.Proxy, "@?"):
		return refuse("its proxy must not contain a login or a query", "the cluster keeps no secrets; let the proxy admit the servers by address")
	case !r.IsStore() && hasStoreOptions:
		return refuse("a cluster takes no key, region, --unencrypted or --read-only", "")
	case r.IsStore() && m.GetUnencrypted() && r.KeyFile != "":
		return refuse("want a key file or --unencrypted, not both", "")
	case r.IsStore() && !m.GetUnencrypted() && r.KeyFile == "":
		return refuse("a store needs a key", `"atoll remote keygen FILE" makes one for --key-file; --unencrypted does without`)
	}
	return r, nil
}

func hasS3Options(r catalog.Remote) bool { return r.Profile != "" || r.Proxy != "" || r.VirtualHost }

// purgeAge checks the age at which a prune purges deleted objects. With nil it purges none.
func purgeAge(asked *durationpb.Duration) (*time.Duration, error) {
	if asked == nil {
		return nil, nil
	}
	age := asked.AsDuration()
	if age < 0 {
		return nil, fmt.Errorf("purge after a negative time: %w", atoll.ErrInvalid)
	}
	return &age, nil
}

func plainAddress(address string) string { return path.Clean(strings.TrimPrefix(address, "file://")) }

// isPath reports whether a text is an absolute path, and not the contents of a secret file.
func isPath(text string) bool {
	return filepath.IsAbs(text) && !strings.Contains(text, "AGE-SECRET-KEY-") && !strings.Contains(text, "AWS_SECRET") && !strings.Contains(text, "\n")
}

func checkRemoteRate(rate int64) error {
	if rate != 0 && rate < minRemoteRate {
		return fmt.Errorf("a rate of %d bytes a second: want at least %s, or 0 for no limit: %w", rate, atoll.FormatSize(minRemoteRate), atoll.ErrInvalid)
	}
	return nil
}

func remoteMessage(r catalog.Remote) *atollv1.Remote {
	out := &atollv1.Remote{
		Name: r.Name, Kind: string(r.Kind), Address: r.Address, Region: r.Region, CredentialsFile: r.CredentialsFile, KeyFile: r.KeyFile,
		CaFile: r.CAFile, Unencrypted: r.IsStore() && r.KeyFile == "", Rate: r.Rate, ReadOnly: r.ReadOnly, Created: timestamppb.New(r.Created),
		Profile: r.Profile, Proxy: r.Proxy, VirtualHost: r.VirtualHost,
	}
	if !r.AsOf.IsZero() {
		out.AsOf = timestamppb.New(r.AsOf)
	}
	return out
}

// checkAsOf refuses a view of a store's past that could still change.
func (svc *remoteService) checkAsOf(r catalog.Remote) error {
	if r.AsOf.After(svc.cat.Clock().Now()) {
		return fmt.Errorf("remote %q: %s is in the future: %w", r.Name, r.AsOf.Format(time.RFC3339), atoll.ErrInvalid)
	}
	return nil
}

func (svc *remoteService) AddRemote(ctx context.Context, q *atollv1.AddRemoteRequest) (*atollv1.Remote, error) {
	r, err := remoteRecord(q.Remote)
	if err != nil {
		return nil, err
	}
	st := svc.cat.State()
	if err := svc.checkAsOf(r); err != nil {
		return nil, err
	}
	for _, other := range st.Remotes {
		if other.Name == r.Name {
			return nil, fmt.Errorf("remote %q: %w", r.Name, atoll.ErrExist)
		}
		present := r.AsOf.IsZero() && other.AsOf.IsZero()
		if plainAddress(other.Address) == plainAddress(r.Address) && r.IsStore() && present { // Each would apply its retention to the other's copies.
			return nil, fmt.Errorf("remote %q has that address: %w", other.Name, atoll.ErrExist)
		}
	}
	out := remoteMessage(r)
	if r.IsStore() {
		err = svc.setUpStore(ctx, r, q.Existing, out)
	} else if r.Identity, err = mirror.Identify(ctx, svc.cat, r); err == nil {
		err = svc.checkAtOthers(ctx, r, "")
	}
	if err == nil {
		r, err = svc.cat.AddRemote(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	out.Created = timestamppb.New(r.Created)
	return out, nil
}

// setUpStore opens or creates a store, and makes sure that all servers reach the same one. It
// describes the store in out.
func (svc *remoteService) setUpStore(ctx context.Context, r catalog.Remote, existing bool, out *atollv1.Remote) error {
	open := offsite.Create
	if existing {
		open = offsite.Open
	}
	store, err := open(ctx, r)
	if err != nil {
		return err
	}
	defer store.Close()
	out.Store, out.Versioned = "found", store.Versioned(ctx)
	if store.Created() {
		out.Store = "created"
	}
	// Copies and restores list no versions, so the remote is of use without, and its account need not have the permission.
	if out.Versioned {
		if err := store.CheckVersions(ctx); err != nil && !errors.Is(err, atoll.ErrDenied) {
			svc.note(ctx, catalog.Event{Kind: "remote", Level: "warn", Object: r.Name, Text: fmt.Sprintf("--lock, --as-of and --purge-after will be refused: %v", err)})
		}
	}
	if r.ReadOnly {
		return svc.checkAtOthers(ctx, r, "")
	}
	return store.WithProbe(ctx, func(probe string) error { return svc.checkAtOthers(ctx, r, probe) })
}

func (svc *remoteService) checkAtOthers(ctx context.Context, r catalog.Remote, probe string) error {
	return svc.router.Others(ctx, func(_ catalog.Process, c *api.Client) error {
		_, err := c.Remotes.CheckRemote(api.Forwarding(ctx), &atollv1.CheckRemoteRequest{Remote: remoteMessage(r), Probe: probe})
		return err
	})
}

func (svc *remoteService) CheckRemote(ctx context.Context, q *atollv1.CheckRemoteRequest) (*atollv1.CheckRemoteResponse, error) {
	r, err := remoteRecord(q.Remote)
	if err != nil {
		return nil, err
	}
	if !r.IsStore() {
		_, err := mirror.Identify(ctx, svc.cat, r)
		return &atollv1.CheckRemoteResponse{}, err
	}
	store, err := offsite.Open(ctx, r)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	if q.Probe != "" {
		err = store.FindProbe(ctx, q.Probe)
	}
	return &atollv1.CheckRemoteResponse{}, err
}

// findRemote returns the record of a remote that a user has named.
func findRemote(ctx context.Context, cat *catalog.Catalog, name string) (catalog.Remote, error) {
	r, err := cat.Remote(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		err = api.WithHint(err, `"atoll remote ls" lists the remotes`)
	}
	return r, err
}

func (svc *remoteService) SetRemoteRate(ctx context.Context, q *atollv1.SetRemoteRateRequest) (*atollv1.Remote, error) {
	_, err := findRemote(ctx, svc.cat, q.Name)
	if err = cmp.Or(err, checkRemoteRate(q.Rate)); err != nil {
		return nil, err
	}
	r, err := svc.cat.UpdateRemote(ctx, q.Name, func(r *catalog.Remote) { r.Rate = q.Rate })
	return remoteMessage(r), err
}

func (svc *remoteService) RemoveRemote(ctx context.Context, q *atollv1.RemoveRemoteRequest) (*atollv1.RemoveRemoteResponse, error) {
	r, err := findRemote(ctx, svc.cat, q.Name)
	if err != nil {
		return nil, err
	}
	st := svc.cat.State()
	if rules := st.RulesFor(r.Name); len(rules) > 0 && !q.Force {
		return nil, api.WithHint(fmt.Errorf("rule %q uses remote %q: %w", rules[0].Name, r.Name, atoll.ErrBusy), "--force removes its rules too")
	}
	for key, c := range st.RemoteCopies.All() {
		switch {
		case key.Remote != r.Name || c.Interval == 0 || c.Rule != "":
		case !r.IsStore():
			return nil, api.WithHint(fmt.Errorf("%q is mirrored with remote %q: %w", c.Name, r.Name, atoll.ErrBusy), `remove the mirror first; see "atoll mirror --help"`)
		case !q.Force:
			return nil, api.WithHint(fmt.Errorf("%q is copied to remote %q by schedule: %w", c.Name, r.Name, atoll.ErrBusy), "--force ends the schedules too")
		}
	}
	for _, j := range st.RemoteJobs.All() {
		if j.Remote != r.Name || !j.Active() {
			continue
		}
		if !q.Force {
			return nil, api.WithHint(fmt.Errorf("task %s uses remote %q: %w", j.ID, r.Name, atoll.ErrBusy), "wait for it, or cancel it with --force")
		}
		if _, err := offsite.Cancel(ctx, svc.cat, j.ID); err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return nil, err
		}
	}
	return &atollv1.RemoveRemoteResponse{}, svc.cat.RemoveRemote(ctx, r.Name)
}

func (svc *remoteService) ListRemotes(context.Context, *atollv1.ListRemotesRequest) (*atollv1.ListRemotesResponse, error) {
	st, now := svc.cat.State(), time.Now()
	out := &atollv1.ListRemotesResponse{Summaries: remoteSummaries(st, now)}
	for _, name := range slices.Sorted(maps.Keys(st.Remotes)) {
		m := remoteMessage(st.Remotes[name])
		m.Scrub = scrubMessage(st.Remotes[name])
		out.Remotes = append(out.Remotes, m)
	}
	for key, c := range st.RemoteCopies.All() {
		state := copyState(key.Remote, c, now)
		state.Error = c.Error
		out.Media = append(out.Media, state)
	}
	slices.SortFunc(out.Media, func(a, b *atollv1.CopyState) int {
		return cmp.Or(cmp.Compare(a.Medium, b.Medium), cmp.Compare(a.Remote, b.Remote))
	})
	return out, nil
}

// copyState converts a record to its message. It leaves out the text of an error, which may show a
// medium's owner about the store.
func copyState(remote string, c catalog.RemoteCopy, now time.Time) *atollv1.CopyState {
	out := &atollv1.CopyState{
		Medium: c.Name, Kind: string(c.Kind), Remote: remote, Version: c.Last.Version, Keep: c.Keep, Rule: c.Rule,
		Overdue: c.Overdue(now), Failed: c.Error != "", Trashed: c.Trashed,
	}
	out.Damaged, out.DamagedCopies = c.Damage.Newest, int32(c.Damage.Copies)
	if !c.Last.Time.IsZero() {
		out.Time, out.Finished = timestamppb.New(c.Last.Time), timestamppb.New(c.Last.Finished)
	}
	if c.Interval != 0 {
		out.Interval = durationpb.New(c.Interval)
	}
	return out
}

// copyStates returns how current the copies of one medium are.
func copyStates(st *catalog.State, rec catalog.Medium) (out []*atollv1.CopyState) {
	copies := st.CopiesOf(rec.ID)
	for _, remote := range slices.Sorted(maps.Keys(copies)) {
		c := copies[remote]
		c.Name = rec.Name
		out = append(out, copyState(remote, c, time.Now()))
	}
	return out
}

// remoteSummaries sums up the copies at each remote, in the order of their names.
func remoteSummaries(st *catalog.State, now time.Time) (out []*atollv1.RemoteSummary) {
	// Copies that are expected matter more than those made by command.
	order := func(a, b catalog.RemoteCopy) int {
		return cmp.Or(cmp.Compare(min(b.Interval, 1), min(a.Interval, 1)), a.Last.Time.Compare(b.Last.Time), cmp.Compare(a.Name, b.Name))
	}
	sums, oldest := map[string]*atollv1.RemoteSummary{}, map[string]catalog.RemoteCopy{}
	for _, name := range slices.Sorted(maps.Keys(st.Remotes)) {
		sums[name] = &atollv1.RemoteSummary{Name: name}
		out = append(out, sums[name])
	}
	for key, c := range st.RemoteCopies.All() {
		sum := sums[key.Remote]
		if sum == nil || c.Trashed {
			continue
		}
		if sum.Media == 0 || order(c, oldest[key.Remote]) < 0 {
			oldest[key.Remote] = c
		}
		sum.Media++
		if c.Overdue(now) {
			sum.Overdue++
		}
	}
	for name, c := range oldest {
		sums[name].Oldest = copyState(name, c, now)
	}
	return out
}

// remoteEvent describes a call of the service of remotes. It returns false for any other call.
func (au *Auditor) remoteEvent(ctx context.Context, c api.Call) (catalog.Event, bool) {
	about := func(remote, text string) (catalog.Event, bool) {
		return catalog.Event{Kind: "call", Object: remote, Text: text}, true
	}
	if rule, text := ruleEvent(c.Request); text != "" {
		return about(rule, text)
	}
	tasks := len(response[atollv1.RemoteTasks](c).GetTasks())
	switch q := c.Request.(type) {
	case *atollv1.AddRemoteRequest:
		return about(q.Remote.GetName(), "add remote at "+q.Remote.GetAddress())
	case *atollv1.CopyToRemoteRequest:
		return about(q.Remote, fmt.Sprintf("start copies to remote: %d", tasks))
	case *atollv1.RestoreFromRemoteRequest:
		return about(q.Remote, fmt.Sprintf("start restores from remote: %d", tasks))
	case *atollv1.VerifyRemoteRequest:
		return about(q.Remote, c.What)
	case *atollv1.PruneRemoteRequest:
		if len(q.Copies) > 0 {
			return about(q.Remote, "delete copies from remote: "+strings.Join(q.Copies, ", "))
		}
		if q.PurgeAfter != nil {
			return about(q.Remote, "purge what has been deleted for "+atoll.FormatDuration(q.PurgeAfter.AsDuration()))
		}
		return about(q.Remote, c.What)
	case *atollv1.SetRemoteScheduleRequest:
		if q.Off {
			return au.mediumEvent(ctx, q.Name, "stop copying {kind} to "+q.Remote), true
		}
		return au.mediumEvent(ctx, q.Name, "copy {kind} to "+q.Remote+" by schedule, keeping "+response[atollv1.CopyState](c).GetKeep()), true
	}
	return catalog.Event{}, false
}
