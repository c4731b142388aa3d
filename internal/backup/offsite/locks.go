package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// lockGather is how long new copies wait for the rest of their group, so that one job locks them all.
	lockGather = 10 * time.Minute
	// maxStoreSkew is how far the store's clock may be from the cluster's. S3 allows as much for signatures.
	maxStoreSkew = 15 * time.Minute
	// maxLockJump is the largest unconfirmed jump of the cluster's time after which locks are still set.
	maxLockJump = 30 * 24 * time.Hour
)

const lockPermissions = "the account needs s3:GetBucketObjectLockConfiguration, s3:ListBucketVersions, s3:GetObjectRetention and s3:PutObjectRetention"

// lockEnd returns the date to which a rule locks its copies now. It is 1.1 to 1.5 times the length ahead, and
// stays the same for 0.4 times the length. Until it moves, a new copy needs locks only on its own objects; when it does,
// a tenth of the length remains to extend them all. Every server computes the same dates, so any can resume.
func lockEnd(length time.Duration, now time.Time) time.Time {
	step := (length / 5 * 2).Truncate(time.Second)
	return now.Add(length + length/10).Truncate(step).Add(step).UTC()
}

// lockLength returns the length of a rule's locks under the cluster's cap.
func lockLength(st *catalog.State, rule catalog.RemoteRule) time.Duration {
	return min(rule.Lock, st.LongestRuleLock())
}

// lockingTime returns the time from which locks count, unless the evidence says that it may be wrong. A lock under a
// clock that is years ahead could never be corrected.
func lockingTime(cluster clock.Reading, store time.Time) (time.Time, error) {
	if skew := cluster.Now.Sub(store).Abs(); skew > maxStoreSkew {
		return time.Time{}, api.WithHint(fmt.Errorf("the clocks of the store and the cluster differ by over %s: %w", atoll.FormatDuration(maxStoreSkew), atoll.ErrInvalid),
			"correct the clock that is wrong")
	}
	if from, to, found := cluster.Unconfirmed(); found && to.Sub(from) > maxLockJump {
		return time.Time{}, api.WithHint(fmt.Errorf("the cluster's time has jumped from %s to %s: %w", from.UTC().Format(time.DateOnly), to.UTC().Format(time.DateOnly), atoll.ErrInvalid),
			"correct the clocks; if they are right, locking goes on a day after the jump")
	}
	return cluster.Now, nil
}

// lockDue reports whether a rule needs a job that locks its copies. copying says that it is still making some.
func lockDue(length time.Duration, state catalog.RuleLocks, copying bool, now time.Time) bool {
	idle := now.Sub(state.Tried).Abs()
	switch {
	case state.Pending:
		return !copying || idle >= min(lockGather, max(length/20, time.Minute))
	case length < catalog.MinRuleLock: // The cap has been lowered, and the job reports that.
		return idle >= time.Hour || state.Error == "" && idle >= time.Minute
	case state.Error != "" || state.Until.Before(lockEnd(length, now)):
		return idle >= min(length/20, time.Hour)
	}
	return idle >= min(length/10, 24*time.Hour) // A copy may have arrived unannounced, or may have been deleted.
}

// startLocks adds a job for each rule whose locks are due.
func (r *Runner) startLocks(ctx context.Context, st *catalog.State, now time.Time) error {
	locking, copying := map[string]bool{}, map[string]bool{}
	for _, j := range st.RemoteJobs.All() {
		locking[j.Rule] = locking[j.Rule] || j.Kind == catalog.JobLock && j.Active()
		copying[j.Rule] = copying[j.Rule] || holdsUp(*j)
	}
	for name, rule := range st.RemoteRules {
		if rule.Lock == 0 || locking[name] || st.Remotes[rule.Remote].ReadOnly || !lockDue(lockLength(st, rule), rule.State.Locks, copying[name], now) {
			continue
		}
		_, err := r.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobLock, Remote: rule.Remote, Scheduled: true, Rule: name})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// updateLocks changes the state of the locks of a job's rule, and returns the rule. If that is gone, or does not
// lock, it returns the zero value.
func (r *Runner) updateLocks(ctx context.Context, j *job, change func(*catalog.RuleLocks)) (catalog.RemoteRule, error) {
	rule, err := r.cat.UpdateRemoteRule(ctx, j.Rule, func(rule *catalog.RemoteRule) error {
		if rule.Lock == 0 || rule.Remote != j.Remote {
			return atoll.ErrNotExist
		}
		change(&rule.State.Locks)
		return nil
	})
	if errors.Is(err, atoll.ErrNotExist) {
		err = nil
	}
	return rule, err
}

// wantLocks has the new copies of a job locked, if its rule asks for that.
func (r *Runner) wantLocks(ctx context.Context, j *job) error {
	if r.cat.State().RemoteRules[j.Rule].Lock == 0 {
		return nil
	}
	_, err := r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Pending = true })
	return err
}

// lock runs a job that locks the copies that a rule of this cluster has made.
func (r *Runner) lock(ctx context.Context, store *Store, j *job) error {
	rule, err := r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Pending, l.Tried = false, r.cat.Clock().Now().UTC() })
	if err != nil || rule.Lock == 0 {
		return err
	}
	until, err := r.chooseLockEnd(ctx, store, rule)
	if err != nil {
		return err
	}
	st, seen := r.cat.State(), map[string]bool{}
	cluster, expected := st.Cluster.ID.String(), lastCopies(st, rule)
	needs, latest := neededBy(cluster, rule.Name), latestLockEnd(st, j.Remote, r.cat.Clock().Now())
	result, err := store.Lock(ctx, store.bucket, remote.LockOptions{Until: until, Latest: latest, Progress: j.progress, Select: func(c remote.Copy) bool {
		if expected[c.ID] {
			seen[c.ID] = true
		}
		return needs(describe(c))
	}})
	r.reportTampering(ctx, j, result)
	if result.Damaged || err == nil && len(seen) < len(expected) {
		r.reportLosses(ctx, store, j)
	}
	if errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, objstore.ErrArchived) {
		err = finalError{api.WithHint(err, `restore the copy through "atoll remote add --as-of", or forget it`)}
	}
	unconfirmed := store.LockMarker(ctx, store.bucket, until)
	if result.Finished && unconfirmed == nil { // From here on, the publisher locks what it writes until that date.
		_, updateErr := r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Until = until })
		err = cmp.Or(updateErr, err)
	}
	if err = cmp.Or(err, unconfirmed, store.LockDescription(ctx, store.bucket, cluster, until)); err != nil {
		return withLockHint(err)
	}
	if result.Copies > 0 {
		r.opts.Log.Info("copies locked", "remote", j.Remote, "rule", rule.Name, "copies", result.Copies, "objects", result.Objects, "until", until)
	}
	_, err = r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Error = "" })
	return err
}

// neededBy returns a function that reports whether a restore of a rule's copies reads a copy. It must be asked about
// each medium's newest first. A command or another rule may have made the copy of a version that they list.
func neededBy(cluster, rule string) func(Copy) bool {
	listed := map[[2]string]bool{}
	return func(c Copy) bool {
		if clusterOf(c.Medium) != cluster || c.Meta.Rule != rule {
			return listed[[2]string{c.Medium, c.Version}]
		}
		for _, m := range c.Meta.Marks {
			listed[[2]string{c.Medium, m.Version}] = true
		}
		return true
	}
}

// latestLockEnd returns the latest date to which a rule of a remote may have locked copies, even on a server whose
// clock is ahead. Several rules can need one copy.
func latestLockEnd(st *catalog.State, remote string, now time.Time) (latest time.Time) {
	for _, rule := range st.RemoteRules {
		if length := lockLength(st, rule); rule.Remote == remote && length >= catalog.MinRuleLock {
			if end := lockEnd(length, now.Add(maxStoreSkew)); end.After(latest) {
				latest = end
			}
		}
	}
	return latest
}

// reportTampering leaves events for the changes to a store that Atoll has not made.
func (r *Runner) reportTampering(ctx context.Context, j *job, found remote.LockResult) {
	if found.Disproved > 0 {
		r.opts.Note(ctx, catalog.Event{Kind: "remote", Level: "warn", Object: j.Remote, Text: fmt.Sprintf(
			"the copies of %d media were noted as locked, but were not, and are being locked again; unless the store has been moved, somebody else has its key", found.Disproved)})
	}
	if len(found.Deleted) > 0 {
		r.opts.Note(ctx, catalog.Event{Kind: "remote", Level: "error", Object: j.Remote, Text: fmt.Sprintf(
			`%d locked copies have been deleted from the store, such as %s; "atoll remote add --as-of" reads them while their locks last`, len(found.Deleted), found.Deleted[0])})
	}
}

// chooseLockEnd checks that a rule can lock its copies now, and returns until when.
func (r *Runner) chooseLockEnd(ctx context.Context, store *Store, rule catalog.RemoteRule) (time.Time, error) {
	length := lockLength(r.cat.State(), rule)
	if length < catalog.MinRuleLock {
		return time.Time{}, finalError{fmt.Errorf("the cluster's setting max-lock is too short for the locks of a rule: %w", atoll.ErrInvalid)}
	}
	now, err := r.checkedLockingTime(ctx, store)
	return lockEnd(length, now), err
}

// checkedLockingTime checks that the store and the clocks allow locks, and returns the time from which they count.
func (r *Runner) checkedLockingTime(ctx context.Context, store *Store) (time.Time, error) {
	if err := store.CheckLocks(ctx); err != nil { // A store that knows no locks might take the request for an upload.
		return time.Time{}, err
	}
	storeTime, err := store.bucket.Now(ctx)
	if err != nil {
		return time.Time{}, err
	}
	return lockingTime(r.cat.Clock().Read(), storeTime)
}

// lastCopies returns the IDs of the last good copies of a rule's media.
func lastCopies(st *catalog.State, rule catalog.RemoteRule) map[string]bool {
	ids := map[string]bool{}
	for key, c := range st.RemoteCopies.All() {
		if key.Remote == rule.Remote && c.Rule == rule.Name && c.Last.ID != "" {
			ids[c.Last.ID] = true
		}
	}
	return ids
}

// reportLosses records the copies that are damaged or gone. Their locks are running out, so somebody has to look.
func (r *Runner) reportLosses(ctx context.Context, store *Store, j *job) {
	lost, err := Reconcile(ctx, r.cat, r.cat.State(), store)
	if err != nil && ctx.Err() == nil {
		r.opts.Log.Warn("damaged copies not recorded", "remote", store.name, "err", err)
	}
	if len(lost) > 0 {
		r.opts.Note(ctx, catalog.Event{Kind: "remote", Level: "error", Object: j.Remote, Text: fmt.Sprintf(
			`the store has lost the last copies of %d media, such as %q; "atoll remote add --as-of" reads them while their locks last`, len(lost), lost[0])})
	}
}

// recordLockFailure shows a failed job in its rule, unless it has only lost a race. Its requests have been retried already.
func (r *Runner) recordLockFailure(ctx context.Context, j *job, failure error, retry bool) error {
	if retry && errors.Is(failure, atoll.ErrConflict) && j.Failures+1 < stuckAfter {
		return nil
	}
	text := fmt.Sprintf("%.500s", failure)
	if hint := api.Hint(failure); hint != "" {
		text += "; " + hint
	}
	_, err := r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Pending, l.Tried, l.Error = false, r.cat.Clock().Now().UTC(), text })
	return err
}

// CheckLocks returns why a rule cannot lock its copies in the store, or nil.
func (s *Store) CheckLocks(ctx context.Context) error {
	governance, err := s.checkObjectLock(ctx)
	if err == nil && governance {
		err = api.WithHint(fmt.Errorf("remote %q: the bucket's default retention is in governance mode, and rules lock in compliance mode: %w", s.name, atoll.ErrInvalid),
			"remove the default retention, or change its mode")
	}
	if err == nil {
		err = withLockHint(s.CheckVersions(ctx))
	}
	return err
}

func (s *Store) checkObjectLock(ctx context.Context) (governance bool, err error) {
	err = objstore.ErrNoObjectLock
	if s.bucket != nil {
		governance, err = s.bucket.CheckObjectLock(ctx)
	}
	if err != nil {
		return false, withLockHint(fmt.Errorf("remote %q: %w", s.name, err))
	}
	return governance, nil
}

func withLockHint(err error) error {
	switch {
	case api.Hint(err) != "":
	case errors.Is(err, objstore.ErrNoObjectLock):
		return api.WithHint(err, `use an S3 bucket that has it, such as one from "aws s3api create-bucket --object-lock-enabled-for-bucket", or leave out --lock`)
	case errors.Is(err, objstore.ErrGoverned):
		return api.WithHint(err, "clear or shorten the objects' governance locks with the store's own tools, or use another bucket")
	case errors.Is(err, atoll.ErrDenied):
		return api.WithHint(err, lockPermissions)
	}
	return err
}

// lockWritten locks an object that the publisher has just replaced, for as long as any rule has locked its copies.
// If that fails, a later job of the rule catches up.
func (p *publisher) lockWritten(ctx context.Context, lock func(context.Context, objstore.Bucket, string, time.Time) error, name string) {
	var until time.Time
	for _, rule := range p.cat.State().RulesFor(p.remote.Name) {
		if rule.State.Locks.Until.After(until) {
			until = rule.State.Locks.Until
		}
	}
	if p.store.bucket != nil && until.After(p.cat.Clock().Now()) {
		_ = lock(ctx, p.store.bucket, name, until)
	}
}
