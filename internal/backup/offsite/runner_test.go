package offsite

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestDueJobs(t *testing.T) {
	me, other, dead := atoll.UUID{1}, atoll.UUID{2}, atoll.UUID{3}
	st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{me: {}, other: {}}}
	for i, j := range []catalog.RemoteJob{
		{ID: "ended", Kind: catalog.JobCopy, Medium: 1, Ended: monday},
		{ID: "mine", Kind: catalog.JobCopy, Medium: 1, Process: me},
		{ID: "queued", Kind: catalog.JobCopy, Medium: 1, Process: me},
		{ID: "canceled", Kind: catalog.JobCopy, Medium: 1, Cancel: true, NotBefore: monday.Add(time.Minute)},
		{ID: "other-remote", Kind: catalog.JobCopy, Medium: 1, Remote: "second"},
		{ID: "theirs", Kind: catalog.JobCopy, Medium: 2, Process: other},
		{ID: "behind-theirs", Kind: catalog.JobCopy, Medium: 2},
		{ID: "orphan", Kind: catalog.JobRestore, Medium: 3, Process: dead},
		{ID: "full", Kind: catalog.JobCopy, Medium: 4, FoundFull: true},
		{ID: "behind-full", Kind: catalog.JobCopy, Medium: 5, FoundFull: true},
		{ID: "behind-parent", Kind: catalog.JobCopy, Medium: 6, Ancestors: []atoll.MediumID{2}},
		{ID: "stuck", Kind: catalog.JobCopy, Medium: 7, Process: other, Failures: stuckAfter},
		{ID: "clone", Kind: catalog.JobCopy, Medium: 8, Ancestors: []atoll.MediumID{7}},
		{ID: "behind-sibling", Kind: catalog.JobCopy, Medium: 9, Ancestors: []atoll.MediumID{7}},
		{ID: "awaits-parent", Kind: catalog.JobRestore, Medium: 10, Parent: "orphan"},
		{ID: "paused", Kind: catalog.JobVerify, NotBefore: monday.Add(time.Second)},
		{ID: "clock-was-ahead", Kind: catalog.JobVerify, NotBefore: monday.Add(time.Hour)},
	} {
		j.Created = monday.Add(time.Duration(i))
		st.RemoteJobs.Set(j.ID, &j)
	}
	var ids []string
	for _, j := range dueJobs(st, me, monday) {
		ids = append(ids, j.ID)
	}
	if got, want := strings.Join(ids, " "), "mine canceled other-remote orphan full clone clock-was-ahead"; got != want {
		t.Errorf("due: %s, want %s", got, want)
	}
}

func TestRetryable(t *testing.T) {
	away := fmt.Errorf("put: %w", atoll.ErrUnreachable)
	for i, c := range []struct {
		job  catalog.RemoteJob
		err  error
		want bool
	}{
		{catalog.RemoteJob{Failures: 1}, nil, false},
		{catalog.RemoteJob{Failures: maxFailures - 1}, away, true},
		{catalog.RemoteJob{Failures: maxFailures}, away, false},
		{catalog.RemoteJob{Failures: 1}, atoll.ErrDenied, false},
		{catalog.RemoteJob{Failures: 1}, atoll.ErrCorrupt, false},
		{catalog.RemoteJob{Failures: 1000, Scheduled: true}, away, true},
		{catalog.RemoteJob{Failures: 1, Scheduled: true}, atoll.ErrDenied, true},
		{catalog.RemoteJob{Failures: maxFailures, Scheduled: true}, atoll.ErrCorrupt, false},
		{catalog.RemoteJob{Failures: 1, Scheduled: true}, finalError{atoll.ErrNotExist}, false},
		{catalog.RemoteJob{Failures: 1, Scheduled: true, Cancel: true}, away, false},
	} {
		if got := retryable(c.job, c.err); got != c.want {
			t.Errorf("case %d (%v): %v", i, c.err, got)
		}
	}
}

// Ending one job and starting the next neither copies nor sorts the records of the others.
func TestJobCostIsIndependentOfOthers(t *testing.T) {
	cost := func(jobs int) (bytes int64) {
		synctest.Test(t, func(t *testing.T) {
			v, ctx := newVault(t), t.Context()
			session, err := v.cat.OpenSession(ctx, catalog.Process{})
			v.ok(nil, err)
			defer session.Close(ctx)
			v.opts.Session, v.slots = func() *catalog.Session { return session }, 1
			for i := range jobs {
				v.ok(v.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobCopy, Remote: "vault", Medium: atoll.MediumID(i + 1)}))
			}
			started := map[string]bool{}
			look := func() {
				for _, j := range v.startable(v.cat.State()) {
					started[j.ID] = true
					v.ok(v.update(ctx, j, func(j *catalog.RemoteJob) { j.Ended = time.Now() }))
				}
			}
			look()
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for range 20 {
				look()
			}
			runtime.ReadMemStats(&after)
			bytes = int64(after.TotalAlloc-before.TotalAlloc) / 20
			if len(started) != 21 {
				t.Errorf("%d of %d jobs have started in 21 looks", len(started), jobs)
			}
		})
		return bytes
	}
	const n = fewJobs + 6
	if few, many := cost(n), cost(10*n); many > few*5/4 {
		t.Errorf("a job allocates %d bytes among few, and %d among ten times as many", few, many)
	}
}
