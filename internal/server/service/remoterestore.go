package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// RestoreFromRemote implements api.Remotes. Named copies are all checked before the first is
// started. With q.All, what cannot be restored is left out with a note.
func (b *Backend) RestoreFromRemote(ctx context.Context, q *atollv1.RestoreFromRemoteRequest) (*atollv1.RemoteTasks, error) {
	q.All = q.All || q.Live
	if q.All == (len(q.Copies) > 0) || q.NewName != "" && len(q.Copies) != 1 {
		return nil, fmt.Errorf("restore: want either copies or all, and a new name only for a single copy: %w", atoll.ErrInvalid)
	}
	if err := cmp.Or(checkCount(len(q.Copies), 0), checkRemoteRate(q.Rate), b.checkAllowHoles(q), b.checkVersionsRestore(q)); err != nil {
		return nil, err
	}
	if q.Redundancy != "" {
		if _, err := b.redundancy(q.Redundancy, 0); err != nil {
			return nil, err
		}
	}
	store, err := b.openStore(ctx, q.Remote, false)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	plan, err := b.planRestore(ctx, store, q)
	if err != nil {
		return nil, err
	}
	out := &atollv1.RemoteTasks{}
	if q.All && !q.MediaOnly {
		b.restoreCluster(ctx, store, q, plan, out)
	}
	for _, j := range plan.Running {
		out.Tasks = append(out.Tasks, jobTask(j))
	}
	var leaseErr error
	families := offsite.NewFamilies(store, b.cat, plan.Copies)
	owners := offsite.NewOwners(store, b.cat)
	start := func(c offsite.Copy) (atoll.MediumID, error) {
		c, notes, err := owners.Vet(ctx, c, q.NewName != "")
		if err != nil {
			return 0, err
		}
		out.Notes = append(out.Notes, notes...)
		return b.startRestore(ctx, q, c, families, out)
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
	err = families.Link(ctx, func(parent offsite.Copy) {
		if _, err := start(parent); err != nil {
			out.Notes = append(out.Notes, fmt.Sprintf("the clones of %s are restored in full: %v", parent.Meta.Name, err))
		}
	})
	if err != nil {
		return nil, err
	}
	if leaseErr != nil && b.cat.State().Remotes[q.Remote].AsOf.IsZero() { // Retention cannot change what a store held in the past.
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
func (b *Backend) newChooser(ctx context.Context, store *offsite.Store, q *atollv1.RestoreFromRemoteRequest) (ch offsite.Chooser, err error) {
	if ch.Listing, err = store.ListingFor(ctx, b.cat); err == nil && q.Cluster != "" {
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
	jobs := b.cat.State().RemoteJobs
	if ch.Earlier, err = b.unfinishedRestores(ctx, jobs); err != nil {
		return ch, err
	}
	add := func(rec catalog.Medium) {
		if !abandonedRestore(rec, jobs) {
			ch.Origins[rec.Name] = rec.RestoredFrom
			ch.Earlier[rec.Name] = offsite.EarlierRestore{CopyID: rec.RestoredCopy, Job: ch.Earlier[rec.Name].Job}
		}
	}
	for _, name := range ch.Names() {
		if !q.All && !asked[name] {
			continue
		}
		rec, err := b.cat.MediumByName(ctx, name)
		if unlessMissing(err) != nil {
			return ch, err
		}
		if err == nil {
			add(rec)
		}
	}
	if q.All || q.NewName != "" {
		return ch, nil
	}
	err = b.cat.EachMedium(ctx, "", func(rec catalog.Medium) { // Any restored medium may share a group with a named one.
		if rec.RestoredFrom != "" {
			add(rec)
		}
	})
	return ch, err
}

// unfinishedRestores returns the restores among jobs that run or have failed, by their media's present names.
func (b *Backend) unfinishedRestores(ctx context.Context, jobs catalog.Records[string, *catalog.RemoteJob]) (map[string]offsite.EarlierRestore, error) {
	byMedium := map[atoll.MediumID]catalog.RemoteJob{}
	for _, j := range jobs.All() {
		if j.Kind == catalog.JobRestore && (j.Active() || j.Error != "") {
			byMedium[j.Medium] = *j
		}
	}
	records, err := b.cat.MediaOf(ctx, slices.Collect(maps.Keys(byMedium)))
	byName := map[string]offsite.EarlierRestore{}
	for id, rec := range records {
		if rec.State == catalog.MediumLive {
			byName[rec.Name] = offsite.EarlierRestore{CopyID: byMedium[id].CopyID, Job: byMedium[id]}
		}
	}
	return byName, err
}

// planRestore returns the copies that a request asks for.
func (b *Backend) planRestore(ctx context.Context, store *offsite.Store, q *atollv1.RestoreFromRemoteRequest) (plan offsite.Plan, err error) {
	chooser, err := b.newChooser(ctx, store, q)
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
		if slices.ContainsFunc(plan.Copies, func(other offsite.Copy) bool { return other.Location.Name == name }) {
			return plan, fmt.Errorf("two copies would both be restored as %q: %w", name, atoll.ErrInvalid)
		}
		if _, err := b.checkRestoreTarget(ctx, name, recordedOwner(q, c)); err != nil {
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
func (b *Backend) restoreDirectories(ctx context.Context, m catalog.Medium, recorded offsite.Location) error {
	inherited := catalog.Root
	for _, path := range offsite.Directories(m.Name) {
		if path == m.Owner {
			inherited = m.Owner
		}
		e, err := b.cat.Entry(ctx, path)
		if errors.Is(err, atoll.ErrNotExist) {
			owner := cmp.Or(recorded.DirOwner(path), inherited)
			if err = cmp.Or(catalog.CheckUserName(owner), b.CheckReserved(ctx, path, owner)); err == nil {
				e.Dir = new(catalog.Directory)
				*e.Dir, err = b.cat.MakeDirectory(ctx, path, owner, true)
			}
		}
		if err != nil {
			return err
		}
		if e.Dir == nil {
			return offsite.CollisionError{Err: fmt.Errorf("%q is not a directory: %w", path, atoll.ErrInvalid)}
		}
		inherited = e.Dir.Owner
	}
	return nil
}

// checkRestoreTarget returns ErrExist unless the name is free or belongs to a medium that a restore
// has left incomplete, whose ID is then abandoned. It returns ErrDenied if the name is reserved for a
// user other than owner.
func (b *Backend) checkRestoreTarget(ctx context.Context, name, owner string) (abandoned atoll.MediumID, err error) {
	if err := catalog.ValidateName(name); err != nil {
		return 0, err
	}
	jobs := b.cat.State().RemoteJobs // The jobs are read first, so that a restore that ends meanwhile does not look abandoned.
	rec, err := b.cat.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return 0, b.CheckReserved(ctx, name, owner)
	}
	if err != nil {
		return 0, err
	}
	if abandonedRestore(rec, jobs) {
		return rec.ID, b.CheckReserved(ctx, name, owner)
	}
	return 0, api.WithHint(fmt.Errorf("%s: %w", naming.Called(rec), atoll.ErrExist), "a restore never overwrites; choose another name with --as")
}

// restoreJob returns the job that fills a medium from a copy.
func (b *Backend) restoreJob(q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, rec catalog.Medium, families *offsite.Families) catalog.RemoteJob {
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
func (b *Backend) startRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, families *offsite.Families, out *atollv1.RemoteTasks) (atoll.MediumID, error) {
	m := catalog.Medium{Name: cmp.Or(q.NewName, c.Location.Name), RestoredFrom: c.Medium, RestoredCopy: c.ID}
	notes, err := b.restoreAccess(ctx, q, c, &m)
	if err != nil {
		return 0, err
	}
	abandoned, err := b.checkRestoreTarget(ctx, m.Name, m.Owner)
	if err == nil && abandoned != 0 {
		if resumed, err := b.resumeRestore(ctx, q, c, abandoned, families, out); resumed || err != nil {
			return abandoned, err
		}
		_, err = b.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: m.Name, Id: abandoned.String(), Now: true})
	}
	if err = cmp.Or(err, catalog.CheckUserName(m.Owner), ingest.Incomplete(b.cat, &m, c.Meta.Layout, "remote "+q.Remote)); err != nil {
		return 0, err
	}
	asked := c.Meta.Settings()
	if asked.Redundancy, err = b.redundancy(cmp.Or(q.Redundancy, c.Meta.Redundancy), 0); err != nil {
		if asked.Redundancy, err = b.redundancy("", 0); err != nil {
			return 0, err
		}
		notes = append(notes, fmt.Sprintf("%s gets %s: there are too few nodes for its %s", m.Name, asked.Redundancy.Redundancy(), c.Meta.Redundancy))
	}
	if asked.ScheduleLock != 0 { // Nobody could delete the result of a drill.
		command := fmt.Sprintf("atoll schedule %s --lock %s", m.Name, atoll.FormatDuration(asked.ScheduleLock))
		asked.ScheduleLock, notes = 0, append(notes, fmt.Sprintf("the schedule of %s locks nothing here until you run %q", m.Name, command))
	}
	notes = append(notes, asked.Fit(m.Name, b.cat.State())...)
	if c.Meta.Encrypted && !b.volumes.MediumOptions().Encrypts() {
		notes = append(notes, fmt.Sprintf("%s was encrypted at rest, and is not here: this cluster has no key", m.Name))
	}
	if err := settings.Create(&m, asked, c.Meta.Properties); err != nil {
		return 0, err
	}
	if err := b.restoreDirectories(ctx, m, c.Location); err != nil {
		return 0, err
	}
	rec, err := medium.Create(ctx, b.volumes.MediumOptions(), m)
	if err != nil {
		return 0, naming.Named(naming.Taken("restore "+naming.KindName(m.Kind), m.Name, err), m)
	}
	b.noteRestored(ctx, rec, q.Remote)
	j, err := b.cat.AddRemoteJob(ctx, b.restoreJob(q, c, rec, families))
	if err != nil {
		return 0, err
	}
	families.Add(j, c)
	out.Tasks, out.Notes = append(out.Tasks, jobTask(j)), append(out.Notes, notes...)
	return rec.ID, nil
}
