package offsite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
)

// slowControl takes versions of one medium, but only after ready is closed.
type slowControl struct {
	Versions
	ready chan struct{}
}

func (c slowControl) SnapshotAvailable(ctx context.Context, _ []catalog.Medium, _ string, _ map[string]string) ([]*atollv1.Version, []error) {
	select {
	case <-c.ready:
	case <-ctx.Done():
	}
	return []*atollv1.Version{{Number: 7}}, []error{ctx.Err()}
}

// A new leader completes the group that another has begun, starts each copy once, and lets no rule
// delay the remote schedules or the upkeep.
func TestLeadStartsRulesAndSchedules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, ctx, control := newVault(t, "a", "b", "ruled"), t.Context(), slowControl{ready: make(chan struct{})}
		v.opts.Versions, v.opts.Leads = control, func() bool { return true }
		v.opts.Jobs = &periodic.Runner{Log: v.opts.Log, HasQuorum: v.opts.Leads}
		snapshot := func(version uint64) {
			group := catalog.CopyGroup{Series: catalog.ScheduleSeries(time.Hour), ID: fmt.Sprint(version), Size: 2}
			for _, name := range []string{"a", "b"} {
				v.ok(v.cat.UpdateRemoteCopy(ctx, v.media[name], "vault", func(c *catalog.RemoteCopy) { c.Wanted, c.WantedGroup = version, group }))
			}
		}
		finish := func(name string) {
			for _, j := range v.cat.State().RemoteJobs.All() {
				if j.Name == name {
					v.ok(v.update(ctx, *j, func(j *catalog.RemoteJob) { j.Ended = time.Now() }))
				}
			}
		}
		wantJobs := func(want string) {
			t.Helper()
			synctest.Sleep(5 * leadEvery)
			var jobs []string
			for _, j := range v.cat.State().RemoteJobs.All() {
				if j.Kind == catalog.JobCopy {
					jobs = append(jobs, fmt.Sprintf("%s@%d", j.Name, j.Version))
				}
			}
			slices.Sort(jobs)
			if strings.Join(jobs, " ") != want {
				t.Fatalf("jobs: %v, want %s", jobs, want)
			}
		}

		v.ok(v.cat.AddRemoteRule(ctx, catalog.RemoteRule{Name: "upkeep", Remote: "vault", Paths: []string{"ruled"}, Keep: "daily=1"}))
		snapshot(1)
		v.ok(v.cat.AddRemoteJob(ctx, catalog.RemoteJob{
			Kind: catalog.JobCopy, Remote: "vault", Medium: v.media["a"].ID, Name: "a", Version: 1, Scheduled: true, Group: v.record("a").WantedGroup,
		}))
		go v.lead(ctx)
		wantJobs("a@1 b@1")

		snapshot(2)
		finish("a")
		wantJobs("b@1")

		snapshot(3)
		finish("b")
		wantJobs("a@3 b@3")

		close(control.ready)
		wantJobs("a@3 b@3 ruled@7")
	})
}
