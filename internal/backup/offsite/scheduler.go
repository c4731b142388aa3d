package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	leadEvery = time.Second
	// assignEvery is how often the leader compares the rules with the names of all media.
	assignEvery = 15 * time.Second
	// assignPerMedium lengthens that pause, so that the load on the catalog does not grow with the number of media.
	assignPerMedium = 5 * time.Millisecond
	// ruleLimit bounds the time in which a rule's versions are made and its jobs added. It allows a second
	// for each of the most media that a rule can have.
	ruleLimit = 30*time.Minute + catalog.MaxRemoteCopies*time.Second
	// A rule that has missed a medium runs again after this fraction of its interval, at least after a minute.
	retriesPerInterval = 24
	// Each retry doubles that pause. After maxRetries it exceeds the interval.
	maxRetries = 5
	// stuckAfter is the number of failures in a row after which a copy no longer holds up the next group.
	stuckAfter = 4
)

// lead starts the copies of rules and remote schedules, and the upkeep, while this server leads. The tasks
// run concurrently, so that an unavailable medium delays only its own rule, but none overlaps itself.
// It is harmless if two servers both believe that they lead.
func (r *Runner) lead(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var running sync.Map
	start := func(j periodic.Job) {
		if _, busy := running.LoadOrStore(j.Name, true); busy {
			return
		}
		wg.Go(func() {
			defer running.Delete(j.Name)
			_ = r.opts.Jobs.Run(ctx, j) // Run logs the error.
		})
	}
	var media atomic.Int64 // The last assignment has read so many.
	assignAll := func(ctx context.Context) error {
		read, err := assignRules(ctx, r.cat)
		media.Store(read)
		return err
	}
	var assigned time.Time
	for range retry.Every(ctx, leadEvery) {
		if !r.leadsRemotes() {
			continue
		}
		if time.Since(assigned) > assignEvery+time.Duration(media.Load())*assignPerMedium {
			assigned = time.Now()
			start(periodic.Job{Name: "assign media to rules", If: r.leadsRemotes, Timeout: ruleLimit, Run: assignAll})
		}
		for _, rule := range dueRules(r.cat.State(), r.cat.Clock().Now()) {
			start(r.ruleJob(rule))
		}
		start(periodic.Job{Name: "start scheduled copies", If: r.leadsRemotes, Timeout: time.Minute, Run: r.startScheduled})
		start(periodic.Job{Name: "maintain remotes", If: r.leadsRemotes, Timeout: time.Minute, Run: r.upkeep})
	}
}

// leadsRemotes reports whether the cluster uses remotes, and this server has to schedule their work.
func (r *Runner) leadsRemotes() bool {
	st := r.cat.State()
	used := len(st.Remotes)+st.RemoteCopies.Len()+st.RemoteJobs.Len() > 0
	return used && st.Restored == nil && r.opts.Leads()
}

// ruleJob returns the job that runs a due rule. Status lists its failure until the rule has run, or is paused or removed.
func (r *Runner) ruleJob(rule catalog.RemoteRule) periodic.Job {
	pending := func() bool {
		now, exists := r.cat.State().RemoteRules[rule.Name]
		stillDue := exists && !now.Paused && now.State.Last.Equal(rule.State.Last)
		return stillDue && r.leadsRemotes()
	}
	return periodic.Job{
		Name: fmt.Sprintf("run rule %q", rule.Name), If: pending, Timeout: ruleLimit,
		Run: func(ctx context.Context) error { return r.runRule(ctx, rule) },
	}
}

// startScheduled adds a job for each version that a schedule wants copied. While a medium's copy
// runs, newer versions replace each other, so a slow store gets fewer copies and no backlog.
// A group waits for all of the one before, or its media would skip different versions.
func (r *Runner) startScheduled(ctx context.Context) error {
	st := r.cat.State() // An earlier state might lack jobs of the previous call.
	if !anyWanted(st) {
		return nil
	}
	copying := copyingNow(st, func(catalog.RemoteJob) bool { return true })
	running := map[[2]string]string{} // This maps a remote and a series to a group.
	for _, j := range st.RemoteJobs.All() {
		if holdsUp(*j) {
			running[[2]string{j.Remote, j.Group.Series}] = j.Group.ID
		}
	}
	for key, c := range st.RemoteCopies.All() {
		group := running[[2]string{key.Remote, c.WantedGroup.Series}]
		behindGroup := group != "" && group != c.WantedGroup.ID
		if !wanted(c) || copying[key] || behindGroup {
			continue
		}
		_, err := r.cat.AddRemoteJob(ctx, catalog.RemoteJob{
			Kind: catalog.JobCopy, Remote: key.Remote, Medium: key.Medium, Name: c.Name, Version: c.Wanted, Scheduled: true,
			Group: c.WantedGroup, Process: Primary(ctx, r.cat, key.Medium),
		})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// wanted reports whether a medium's schedule has made a version that is to be copied.
func wanted(c catalog.RemoteCopy) bool { return c.Scheduled && c.Wanted != 0 && !c.Trashed }

func anyWanted(st *catalog.State) bool {
	for _, c := range st.RemoteCopies.All() {
		if wanted(c) {
			return true
		}
	}
	return false
}

// holdsUp reports whether the next group of a job's series has to wait for the job.
func holdsUp(j catalog.RemoteJob) bool {
	return j.Scheduled && j.Kind != catalog.JobLock && j.Active() && j.Failures < stuckAfter
}

// rulesBehind returns the rules that have got a new medium since their last run, and those that have
// missed one that another run might copy.
func rulesBehind(st *catalog.State) (joined, missed map[string]bool) {
	joined, missed = map[string]bool{}, map[string]bool{}
	for name, rule := range st.RemoteRules {
		missed[name] = rule.State.Partial
	}
	for _, c := range st.RemoteCopies.All() {
		switch {
		case c.Trashed || c.Error != "" && c.Lasting:
		case c.Since.After(st.RemoteRules[c.Rule].State.Last):
			joined[c.Rule] = true
		case c.Error != "" || c.Last.Version == 0:
			missed[c.Rule] = true
		}
	}
	return joined, missed
}

// dueRules returns the rules that should copy their media now.
func dueRules(st *catalog.State, now time.Time) []catalog.RemoteRule {
	busy := map[string]bool{}
	for _, j := range st.RemoteJobs.All() {
		busy[j.Rule] = busy[j.Rule] || holdsUp(*j)
	}
	joined, missed := rulesBehind(st)
	return filter(st.RulesFor(""), func(rule catalog.RemoteRule) bool {
		periods, err := policyOf(rule).periods()
		if err != nil || rule.Paused || busy[rule.Name] {
			return false
		}
		last := rule.State.Last
		if last.Sub(now) > maxClockSkew || slices.ContainsFunc(periods, func(p settings.Rule) bool { return last.Before(p.Period(now)) }) {
			return true
		}
		pause := max(settings.Interval(periods)/retriesPerInterval, time.Minute)
		return joined[rule.Name] && now.Sub(last) >= pause || missed[rule.Name] && now.Sub(last) >= pause<<rule.State.Retries
	})
}

// runRule starts the copies of a rule, unless another leader has just done so.
func (r *Runner) runRule(ctx context.Context, rule catalog.RemoteRule) error {
	if err := AssignRules(ctx, r.cat); err != nil { // The media that have records are copied nevertheless.
		r.opts.Log.Warn("not all media assigned to their rules", "err", err)
	}
	var retries uint
	if _, missed := rulesBehind(r.cat.State()); missed[rule.Name] {
		retries = min(rule.State.Retries+1, maxRetries)
	}
	_, err := r.cat.UpdateRemoteRule(ctx, rule.Name, func(now *catalog.RemoteRule) error {
		if now.Paused || !now.State.Last.Equal(rule.State.Last) {
			return errTaken
		}
		now.State.Last, now.State.Partial, now.State.Retries = r.cat.Clock().Now().UTC(), true, retries
		return nil
	})
	if err == nil {
		failure := r.startGroup(ctx, rule)
		_, err = r.cat.UpdateRemoteRule(ctx, rule.Name, func(now *catalog.RemoteRule) error {
			now.State.Partial, now.State.Error = failure != nil, ""
			if failure != nil {
				now.State.Error = fmt.Sprintf("%.500s", failure)
			}
			return nil
		})
	}
	if errors.Is(err, errTaken) || errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	return err
}

// startGroup takes versions of a rule's media and adds their jobs. It goes on after the failure of a
// medium, and returns the first.
func (r *Runner) startGroup(ctx context.Context, rule catalog.RemoteRule) (failure error) {
	st, size := r.cat.State(), 0
	copying := copyingNow(st, func(j catalog.RemoteJob) bool { return !holdsUp(j) && j.Scheduled })
	var writable, followers []catalog.Medium
	err := r.cat.EachMedium(ctx, "", func(rec catalog.Medium) {
		if ruleOf(st, rule.Remote, rec).Name != rule.Name {
			return
		}
		key := catalog.RemoteCopyKey{Medium: rec.ID, Remote: rule.Remote}
		_, recorded := st.RemoteCopies.Lookup(key)
		switch size++; {
		case copying[key]:
			failure = cmp.Or(failure, fmt.Errorf("an earlier copy of %q keeps failing", rec.Name))
		case !recorded && st.RemoteCopies.Len() >= catalog.MaxRemoteCopies:
			failure = cmp.Or(failure, fmt.Errorf("%q is left out: a cluster can have %d pairs of a medium and a remote", rec.Name, catalog.MaxRemoteCopies))
		case mediaset.Mirrored(rec):
			followers = append(followers, rec)
		default:
			writable = append(writable, rec)
		}
	})
	if err != nil {
		return err
	}
	if size == 0 && rule.KeepDeleted > 0 { // No copy will follow, whose retention would delete those of deleted media.
		_, err := r.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobPrune, Remote: rule.Remote, Scheduled: true, Rule: rule.Name})
		return err
	}
	begun := r.cat.Clock().Now().UTC()
	versions, errs := r.opts.Versions.SnapshotAvailable(ctx, writable, "for remote "+rule.Remote, map[string]string{PropMadeFor: rule.Remote})
	group := mediaset.CopyGroup(rule.Name, size, versions)
	if group.ID == "" {
		failure = errors.New("its media could not take versions at one instant, and are copied separately; split the rule")
	}
	lag := begun.Sub(group.Time)
	if lag > 0 && lag < maxClockSkew { // A primary's clock must not date the group in the period before.
		group.Time = begun
	}
	st = r.cat.State()
	for _, rec := range followers {
		number, err := FollowerVersion(st, rec)
		failure = cmp.Or(failure, r.startMember(ctx, rule, group, rec, number, err))
	}
	for i, rec := range writable {
		failure = cmp.Or(failure, r.startMember(ctx, rule, group, rec, versions[i].GetNumber(), errs[i]))
	}
	return failure
}

// startMember adds the job that copies a version, or records the failure that left the medium without one.
func (r *Runner) startMember(ctx context.Context, rule catalog.RemoteRule, group catalog.CopyGroup, rec catalog.Medium, version uint64, failure error) error {
	if now, exists := r.cat.State().RemoteRules[rule.Name]; !exists || now.Paused {
		return nil
	}
	if failure == nil {
		_, failure = r.cat.AddRemoteJob(ctx, catalog.RemoteJob{
			Kind: catalog.JobCopy, Remote: rule.Remote, Medium: rec.ID, Name: rec.Name, Version: version,
			Scheduled: true, Rule: rule.Name, Group: group, Process: Primary(ctx, r.cat, rec.ID),
		})
	}
	if failure == nil {
		return nil
	}
	_, err := r.cat.UpdateRemoteCopy(ctx, rec, rule.Remote, func(c *catalog.RemoteCopy) { c.Error, c.Lasting = failure.Error(), false })
	return errors.Join(fmt.Errorf("%q is left out: %w", rec.Name, failure), err)
}

// copyingNow returns the media that have an active copy for which counts is true.
func copyingNow(st *catalog.State, counts func(catalog.RemoteJob) bool) map[catalog.RemoteCopyKey]bool {
	copying := map[catalog.RemoteCopyKey]bool{}
	for _, j := range st.RemoteJobs.All() {
		if j.Kind == catalog.JobCopy && j.Active() && counts(*j) {
			copying[catalog.RemoteCopyKey{Medium: j.Medium, Remote: j.Remote}] = true
		}
	}
	return copying
}

// FollowerVersion returns the version to copy of a medium that follows another cluster. Given the
// same state, the versions of a mirror's media are of one instant.
func FollowerVersion(st *catalog.State, rec catalog.Medium) (uint64, error) {
	m := st.Mirrors[settings.Mirror.Of(rec)]
	number := m.VersionOf(m.Current(), rec.ID)
	if number == 0 || m.Role != catalog.MirrorFollower {
		return 0, fmt.Errorf("%q has no current version from its mirror: %w", rec.Name, atoll.ErrBusy)
	}
	return number, nil
}
