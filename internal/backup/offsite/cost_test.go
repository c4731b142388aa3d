package offsite

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
)

// The scans that run each second do not copy the records of a rule's jobs.
func TestScansAllocateLittlePerJob(t *testing.T) {
	const n, limit = 200, 300 // A record has about 500 bytes.
	cost := func(jobs int) (bytes int64) {
		synctest.Test(t, func(t *testing.T) {
			v, ctx := newVault(t), t.Context()
			for i := range jobs {
				v.ok(v.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobCopy, Remote: "vault", Medium: atoll.MediumID(i + 1), Scheduled: true, Rule: "r"}))
			}
			synctest.Wait()
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			due := dueJobs(v.cat.State(), atoll.UUID{1}, time.Now())
			dueRules(v.cat.State(), time.Now())
			v.ok(nil, v.startScheduled(ctx))
			v.ok(nil, v.upkeep(ctx))
			runtime.ReadMemStats(&after)
			bytes = int64(after.TotalAlloc - before.TotalAlloc)
			if len(due) != jobs {
				t.Errorf("%d of %d jobs are due", len(due), jobs)
			}
		})
		return bytes
	}
	perJob := (cost(10*n) - cost(n)) / (9 * n)
	t.Logf("the scans allocate %d bytes for each job", perJob)
	if perJob > limit {
		t.Errorf("want at most %d", limit)
	}
}

// The leader reads all media less often if there are many.
func TestAssignmentIsPacedByMedia(t *testing.T) {
	const few, many = 300, 3000
	for _, media := range []int{few, many} {
		synctest.Test(t, func(t *testing.T) {
			v, ctx := newVault(t), t.Context()
			create := func(name string) catalog.Medium {
				rec, err := v.cat.CreateMedium(ctx, catalog.Medium{Name: name, Kind: catalog.KindVolume, Size: 1 << 20})
				v.ok(nil, err)
				return rec
			}
			for i := range media {
				create(fmt.Sprint("other", i))
			}
			v.opts.Leads = func() bool { return true }
			v.opts.Jobs = &periodic.Runner{Log: v.opts.Log, HasQuorum: v.opts.Leads}
			v.ok(v.cat.AddRemoteRule(ctx, catalog.RemoteRule{Name: "r", Remote: "vault", Paths: []string{"ruled"}, Keep: "daily=1"}))
			v.ok(v.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobPrune, Remote: "vault", Scheduled: true, Rule: "r"})) // This holds up the rule's run.
			go v.lead(ctx)
			time.Sleep(3 * leadEvery)
			v.media["ruled"] = create("ruled")
			time.Sleep(assignEvery + few*assignPerMedium)
			if assigned := v.record("ruled").Rule != ""; assigned != (media == few) {
				t.Errorf("among %d media, the new one has been assigned: %v", media, assigned)
			}
			time.Sleep(many * assignPerMedium)
			if v.record("ruled").Rule == "" {
				t.Errorf("among %d media, the new one has got no rule", media)
			}
		})
	}
}
