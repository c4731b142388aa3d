package offsite

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/catalog"
)

// lockUploads has a job's new objects locked as they are stored, if its rule locks copies, until stop is called.
// A copy without locks is better than none, so it goes on after a failure. The rule's next lock job makes up for that, or reports it.
func (r *Runner) lockUploads(ctx context.Context, store *Store, j *job) (stop func()) {
	length := func() time.Duration { // The rule may change during a long copy.
		st := r.cat.State()
		if rule := st.RemoteRules[j.Rule]; rule.Remote == j.Remote {
			return lockLength(st, rule)
		}
		return 0
	}
	if length() < catalog.MinRuleLock {
		return func() {}
	}
	checked, err := r.checkedLockingTime(ctx, store)
	began := time.Now() // A later jump of the clock does not count.
	if err == nil {
		stop, err = remote.LockUploads(ctx, store.bucket, func() time.Time {
			if length := length(); length >= catalog.MinRuleLock {
				return lockEnd(length, checked.Add(time.Since(began)))
			}
			return time.Time{}
		})
	}
	if err != nil {
		j.note("sent without locks: %v", err)
		return func() {}
	}
	return stop
}
