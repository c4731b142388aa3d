package offsite

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Restorer chooses the copies that a request means, creates their media, and adds the jobs that fill them.
type Restorer struct {
	Catalog  *catalog.Catalog
	Media    *mediaset.Set
	Note     func(context.Context, catalog.Event)
	Policies *manage.Policies
	Remover  *manage.Remover
}

// Start creates the media of a plan, and returns out with their tasks and the plan's notes.
func (rs *Restorer) Start(ctx context.Context, store *Store, q *atollv1.RestoreFromRemoteRequest, plan Plan, out *atollv1.RemoteTasks) (*atollv1.RemoteTasks, error) {
	for _, j := range plan.Running {
		out.Tasks = append(out.Tasks, JobTask(j))
	}
	var leaseErr error
	families := NewFamilies(store, rs.Catalog, plan.Copies)
	owners := NewOwners(store, rs.Catalog)
	start := func(c Copy) (atoll.MediumID, error) {
		c, notes, err := owners.Vet(ctx, c, q.NewName != "")
		if err != nil {
			return 0, err
		}
		out.Notes = append(out.Notes, notes...)
		return rs.startRestore(ctx, q, c, families, out)
	}
	for _, c := range plan.Copies {
		id, err := start(c)
		if err == nil && q.All && c.Location.Deleted {
			out.Notes = append(out.Notes, fmt.Sprintf("%s had been deleted, and is restored from %s", c.Location.Name, c.Label()))
		}
		switch {
		case err != nil && (!q.All || ctx.Err() != nil):
			return nil, err
		case err != nil:
			plan.LeaveOut(c.Location, fmt.Errorf("%s: %w", c.Label(), err))
		case c.Meta.Scheduled && leaseErr == nil:
			leaseErr = store.Lease(ctx, c.ID, uint64(id)) // The leader renews and releases the lease.
		}
	}
	err := families.Link(ctx, func(parent Copy) {
		if _, err := start(parent); err != nil {
			out.Notes = append(out.Notes, fmt.Sprintf("the clones of %s are restored in full: %v", parent.Meta.Name, err))
		}
	})
	if err != nil {
		return nil, err
	}
	if leaseErr != nil && rs.Catalog.State().Remotes[q.Remote].AsOf.IsZero() { // Retention cannot change what a store held in the past.
		out.Notes = append(out.Notes, fmt.Sprintf("another cluster's retention may delete a copy during its restore: store a lease: %v", leaseErr))
	}
	out.Omitted, out.Notes = int32(len(plan.Missing)), append(plan.Notes, out.Notes...)
	for _, why := range plan.Missing {
		out.Notes = append(out.Notes, "left out: "+why.Error())
		if out.OmittedCode == "" || errors.Is(why, atoll.ErrCorrupt) {
			out.OmittedCode = api.KindName(why)
		}
	}
	return out, nil
}

// newChooser gathers what the store and the catalog know about the names in a request.
func (rs *Restorer) newChooser(ctx context.Context, store *Store, q *atollv1.RestoreFromRemoteRequest) (ch Chooser, err error) {
	if ch.Listing, err = store.ListingFor(ctx, rs.Catalog); err == nil && q.Cluster != "" {
		ch.Listing, err = ch.From(q.Cluster)
	}
	if err != nil {
		return ch, err
	}
	ch.Now, ch.Origins = time.Now(), map[string]string{}
	ch.AllowHoles, ch.NewName, ch.Live = q.AllowHoles, q.NewName, q.Live
	if q.At != nil {
		ch.At = q.At.AsTime()
	}
	if ch.At.After(ch.Now.Add(time.Minute)) { // The caller's clock may be a little ahead.
		return ch, fmt.Errorf("restore as of %s: that time is in the future: %w", ch.At.Format(time.RFC3339), atoll.ErrInvalid)
	}
	asked := map[string]bool{}
	for _, spec := range q.Copies {
		name, _, _ := strings.Cut(spec, "@")
		asked[name] = true
	}
	jobs := rs.Catalog.State().RemoteJobs
	if ch.Earlier, err = rs.unfinishedRestores(ctx, jobs); err != nil {
		return ch, err
	}
	add := func(rec catalog.Medium) {
		if !abandonedRestore(rec, jobs) {
			ch.Origins[rec.Name] = rec.RestoredFrom
			ch.Earlier[rec.Name] = EarlierRestore{CopyID: rec.RestoredCopy, Job: ch.Earlier[rec.Name].Job}
		}
	}
	for _, name := range ch.Names() {
		if !q.All && !asked[name] {
			continue
		}
		rec, err := rs.Catalog.MediumByName(ctx, name)
		if naming.UnlessMissing(err) != nil {
			return ch, err
		}
		if err == nil {
			add(rec)
		}
	}
	if q.All || q.NewName != "" {
		return ch, nil
	}
	err = rs.Catalog.EachMedium(ctx, "", func(rec catalog.Medium) { // Any restored medium may share a group with a named one.
		if rec.RestoredFrom != "" {
			add(rec)
		}
	})
	return ch, err
}

// unfinishedRestores returns the restores among jobs that run or have failed, by their media's present names.
func (rs *Restorer) unfinishedRestores(ctx context.Context, jobs catalog.Records[string, *catalog.RemoteJob]) (map[string]EarlierRestore, error) {
	byMedium := map[atoll.MediumID]catalog.RemoteJob{}
	for _, j := range jobs.All() {
		if j.Kind == catalog.JobRestore && (j.Active() || j.Error != "") {
			byMedium[j.Medium] = *j
		}
	}
	records, err := rs.Catalog.MediaOf(ctx, slices.Collect(maps.Keys(byMedium)))
	byName := map[string]EarlierRestore{}
	for id, rec := range records {
		if rec.State == catalog.MediumLive {
			byName[rec.Name] = EarlierRestore{CopyID: byMedium[id].CopyID, Job: byMedium[id]}
		}
	}
	return byName, err
}

// Plan returns the copies that a request asks for.
func (rs *Restorer) Plan(ctx context.Context, store *Store, q *atollv1.RestoreFromRemoteRequest) (plan Plan, err error) {
	chooser, err := rs.newChooser(ctx, store, q)
	if err != nil {
		return plan, err
	}
	if q.All {
		plan, err = chooser.All()
		plan.Clusters = chooser.Clusters()
		return plan, err
	}
	for _, spec := range q.Copies {
		c, notes, err := chooser.One(spec)
		if err != nil {
			return plan, err
		}
		name := cmp.Or(q.NewName, c.Location.Name)
		if slices.ContainsFunc(plan.Copies, func(other Copy) bool { return other.Location.Name == name }) {
			return plan, fmt.Errorf("two copies would both be restored as %q: %w", name, atoll.ErrInvalid)
		}
		if _, err := rs.checkRestoreTarget(ctx, name, recordedOwner(q, c)); err != nil {
			return plan, err
		}
		plan.Copies, plan.Notes = append(plan.Copies, c), append(plan.Notes, notes...)
	}
	err = chooser.Together(&plan, q.Copies)
	return plan, err
}

// abandonedRestore reports whether a medium is incomplete and none of jobs fills it.
func abandonedRestore(rec catalog.Medium, jobs catalog.Records[string, *catalog.RemoteJob]) bool {
	if settings.Incomplete.Of(rec) == "" || settings.Mirror.Of(rec) != "" {
		return false
	}
	for _, j := range jobs.All() {
		if j.Medium == rec.ID && j.Active() {
			return false
		}
	}
	return true
}

// restoreDirectories creates the missing directories above m with their recorded owners. Without a
// record, a directory gets the owner of the one above, and m's owner only if it has that user's name.
func (rs *Restorer) restoreDirectories(ctx context.Context, m catalog.Medium, recorded Location) error {
	inherited := catalog.Root
	for _, path := range Directories(m.Name) {
		if path == m.Owner {
			inherited = m.Owner
		}
		e, err := rs.Catalog.Entry(ctx, path)
		if errors.Is(err, atoll.ErrNotExist) {
			owner := cmp.Or(recorded.DirOwner(path), inherited)
			if err = cmp.Or(catalog.CheckUserName(owner), naming.CheckReserved(ctx, rs.Catalog, path, owner)); err == nil {
				e.Dir = new(catalog.Directory)
				*e.Dir, err = rs.Catalog.MakeDirectory(ctx, path, owner, true)
			}
		}
		if err != nil {
			return err
		}
		if e.Dir == nil {
			return CollisionError{Err: fmt.Errorf("%q is not a directory: %w", path, atoll.ErrInvalid)}
		}
		inherited = e.Dir.Owner
	}
	return nil
}

// checkRestoreTarget returns ErrExist unless the name is free or belongs to a medium that a restore
// has left incomplete, whose ID is then abandoned. It returns ErrDenied if the name is reserved for a
// user other than owner.
func (rs *Restorer) checkRestoreTarget(ctx context.Context, name, owner string) (abandoned atoll.MediumID, err error) {
	if err := catalog.ValidateName(name); err != nil {
		return 0, err
	}
	jobs := rs.Catalog.State().RemoteJobs // The jobs are read first, so that a restore that ends meanwhile does not look abandoned.
	rec, err := rs.Catalog.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return 0, naming.CheckReserved(ctx, rs.Catalog, name, owner)
	}
	if err != nil {
		return 0, err
	}
	if abandonedRestore(rec, jobs) {
		return rec.ID, naming.CheckReserved(ctx, rs.Catalog, name, owner)
	}
	return 0, api.WithHint(fmt.Errorf("%s: %w", naming.Called(rec), atoll.ErrExist), "a restore never overwrites; choose another name with --as")
}

// restoreJob returns the job that fills a medium from a copy.
func (rs *Restorer) restoreJob(q *atollv1.RestoreFromRemoteRequest, c Copy, rec catalog.Medium, families *Families) catalog.RemoteJob {
	markedOnly := q.All && !q.Versions && c.NeedsMarks()
	j := catalog.RemoteJob{
		Kind: catalog.JobRestore, Remote: q.Remote, Medium: rec.ID, Name: rec.Name, Version: c.Meta.Version, CopyID: c.ID, Rate: q.Rate, Total: c.Meta.Used,
		AllowHoles: q.AllowHoles, Versions: q.Versions && !c.Hidden || markedOnly, MarkedOnly: markedOnly,
	}
	// Under another name it is a second medium, like a clone. One with holes must give way to a better restore.
	j.Locks = !q.NoLocks && q.NewName == "" && !q.AllowHoles
	if q.NewName == "" { // A temporary parent would get that name too.
		families.Prepare(&j, c)
	}
	return j
}

// startRestore creates the medium for a copy, and adds the task that fills it to out.
func (rs *Restorer) startRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c Copy, families *Families, out *atollv1.RemoteTasks) (atoll.MediumID, error) {
	m := catalog.Medium{Name: cmp.Or(q.NewName, c.Location.Name), RestoredFrom: c.Medium, RestoredCopy: c.ID}
	notes, err := rs.restoreAccess(ctx, q, c, &m)
	if err != nil {
		return 0, err
	}
	abandoned, err := rs.checkRestoreTarget(ctx, m.Name, m.Owner)
	if err == nil && abandoned != 0 {
		if resumed, err := rs.resumeRestore(ctx, q, c, abandoned, families, out); resumed || err != nil {
			return abandoned, err
		}
		_, err = rs.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: m.Name, Id: abandoned.String(), Now: true})
	}
	if err = cmp.Or(err, catalog.CheckUserName(m.Owner), ingest.Incomplete(rs.Catalog, &m, c.Meta.Layout, "remote "+q.Remote)); err != nil {
		return 0, err
	}
	asked := c.Meta.Settings()
	if asked.Redundancy, err = rs.Policies.Redundancy(cmp.Or(q.Redundancy, c.Meta.Redundancy), 0); err != nil {
		if asked.Redundancy, err = rs.Policies.Redundancy("", 0); err != nil {
			return 0, err
		}
		notes = append(notes, fmt.Sprintf("%s gets %s: there are too few nodes for its %s", m.Name, asked.Redundancy.Redundancy(), c.Meta.Redundancy))
	}
	if asked.ScheduleLock != 0 { // Nobody could delete the result of a drill.
		command := fmt.Sprintf("atoll schedule %s --lock %s", m.Name, atoll.FormatDuration(asked.ScheduleLock))
		asked.ScheduleLock, notes = 0, append(notes, fmt.Sprintf("the schedule of %s locks nothing here until you run %q", m.Name, command))
	}
	notes = append(notes, asked.Fit(m.Name, rs.Catalog.State())...)
	if c.Meta.Encrypted && !rs.Media.MediumOptions().Encrypts() {
		notes = append(notes, fmt.Sprintf("%s was encrypted at rest, and is not here: this cluster has no key", m.Name))
	}
	if err := settings.Create(&m, asked, c.Meta.Properties); err != nil {
		return 0, err
	}
	if err := rs.restoreDirectories(ctx, m, c.Location); err != nil {
		return 0, err
	}
	rec, err := medium.Create(ctx, rs.Media.MediumOptions(), m)
	if err != nil {
		return 0, naming.Named(naming.Taken("restore "+naming.KindName(m.Kind), m.Name, err), m)
	}
	rs.noteRestored(ctx, rec, q.Remote)
	j, err := rs.Catalog.AddRemoteJob(ctx, rs.restoreJob(q, c, rec, families))
	if err != nil {
		return 0, err
	}
	families.Add(j, c)
	out.Tasks, out.Notes = append(out.Tasks, JobTask(j)), append(out.Notes, notes...)
	return rec.ID, nil
}

// recordedOwner returns a medium's last known owner, or for a restore under another name that of the copy.
func recordedOwner(q *atollv1.RestoreFromRemoteRequest, c Copy) string {
	if q.NewName != "" {
		return cmp.Or(c.Meta.Owner, catalog.Root)
	}
	return cmp.Or(c.Location.Owner, c.Meta.Owner, catalog.Root)
}

// restoreAccess gives the new record m the owner and the bucket rules of a copy's medium, and returns notes.
func (rs *Restorer) restoreAccess(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c Copy, m *catalog.Medium) (notes []string, err error) {
	m.Owner = recordedOwner(q, c)
	if q.All && c.Location.Deleted && m.Owner != catalog.Root {
		u, err := rs.Catalog.User(ctx, m.Owner)
		if naming.UnlessMissing(err) != nil {
			return nil, err
		}
		if u.Quota > 0 {
			notes = append(notes, fmt.Sprintf("%s belongs to root here, so that a deleted medium takes none of the quota of %q", m.Name, m.Owner))
			m.Owner = catalog.Root
		}
	}
	var why string
	switch rules := c.Location.BucketRules; {
	case rules == "":
	case m.Name != c.Location.Name: // The policy names the bucket, and a second one must not become public unasked.
		why = "they are those of " + c.Location.Name
	case c.Location.Deleted:
		why = "it had been deleted"
	case !strings.HasPrefix(rules, "{") || !json.Valid([]byte(rules)):
		why = "they were too large for the store, or cannot be read"
	default:
		settings.BucketRules.Set(m, rules)
	}
	if why != "" {
		notes = append(notes, fmt.Sprintf("not restored: the bucket rules of %s: %s", m.Name, why))
	}
	if newest := q.At == nil && (q.All || q.Live || slices.Contains(q.Copies, c.Location.Name)); newest {
		return notes, nil
	}
	blocked, err := manage.BlockPublicObjects(m)
	if blocked {
		notes = append(notes, fmt.Sprintf("objects of %s may have been made private since this copy; %s", m.Name, manage.AllowPublicObjects))
	}
	return notes, err
}

// noteRestored records who gets access by the restore of a medium.
func (rs *Restorer) noteRestored(ctx context.Context, m catalog.Medium, remote string) {
	rs.Note(ctx, catalog.CallEvent(m.Name, m.Kind, "restore %s of user %s from remote %s", naming.KindName(m.Kind), cmp.Or(m.Owner, catalog.Root), remote))
	if settings.IsBucket(m) {
		for _, change := range s3.ChangesBetween("", settings.BucketRules.Of(m)) {
			rs.Note(ctx, catalog.CallEvent(m.Name, m.Kind, "%s, as its copy at remote %s says", change, remote))
		}
	}
}

// resumeRestore continues the failed restore of an incomplete medium, and adds its task to out. It
// reports false if there is none, or if q asks for another copy or redundancy.
func (rs *Restorer) resumeRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c Copy, id atoll.MediumID, families *Families, out *atollv1.RemoteTasks) (bool, error) {
	rec, err := rs.Catalog.Medium(ctx, id)
	if err != nil {
		return false, err
	}
	if q.Redundancy != "" {
		if asked, err := rs.Policies.Redundancy(q.Redundancy, 0); err != nil || asked.Redundancy() != rec.Policy.Redundancy() {
			return false, err
		}
	}
	j, err := ResumeRestore(ctx, rs.Catalog, rs.restoreJob(q, c, rec, families))
	if err != nil {
		return false, naming.UnlessMissing(err)
	}
	families.Add(j, c)
	out.Tasks = append(out.Tasks, JobTask(j))
	return true, nil
}
