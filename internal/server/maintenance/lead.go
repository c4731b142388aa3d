package maintenance

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
)

// leadEvery is how often the leader looks at the trash and the schedules.
const leadEvery = 2 * time.Second

// passLimit bounds each step of the leader. The next pass continues its work.
const passLimit = time.Minute

// lead runs the leader's periodic tasks, such as emptying the trash and creating scheduled versions. It is
// harmless if two servers believe that they lead: each step is one transaction, or at worst creates an extra
// version.
func (w *Worker) lead(ctx context.Context) {
	var expiry TrashExpiry
	var rewound time.Time
	compare := &comparer{w: w}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	step := func(name string, run func(context.Context) error) periodic.Job {
		return periodic.Job{Name: name, If: w.leadsVerified, Timeout: passLimit, Run: run}
	}
	trash := step("purge the trash", func(ctx context.Context) error { return w.ExpireTrash(ctx, w.cat.Clock().Now(), &expiry) })
	trash.Else = func() {
		w.noteTrash(nil)
		expiry = TrashExpiry{}
	}
	w.opts.Jobs.Every(ctx, leadEvery,
		periodic.Job{Name: "check the format level", Run: func(context.Context) error {
			if err := catalog.CheckLevel(w.cat.State().Cluster, w.opts.Level); err != nil {
				w.opts.Fail(err) // The format level was raised while this server was cut off.
				stop()
			}
			return nil
		}},
		periodic.Job{Name: "end the maintenance of a host", If: w.leads, Run: w.atClusterTime(w.expireHosts)},
		step("raise the format level", w.raiseLevel),
		step("rotate the CA", w.opts.StepAuthorities),
		trash,
		step("correct the times of schedules", func(ctx context.Context) error {
			if time.Since(rewound) <= rewindEvery {
				return nil
			}
			err := w.RewindSchedules(ctx, w.cat.Clock().Now())
			if err == nil {
				rewound = time.Now()
			}
			return err
		}),
		step("review the findings of a restore", w.reviewFindings),
		step("apply the cluster key", w.stepEncryption),
		periodic.Job{Name: "run snapshot schedules", If: w.leadsVerified, Backoff: retrySchedule, Run: w.atClusterTime(w.RunSchedules)},
		periodic.Job{Name: "compare the restored catalog", If: w.leads, Run: func(ctx context.Context) error {
			if w.cat.State().Restored != nil {
				compare.run(ctx)
			}
			return nil
		}},
	)
}

// atNow gives each run of a job the present time.
func atNow(run func(context.Context, time.Time) error) func(context.Context) error {
	return func(ctx context.Context) error { return run(ctx, time.Now()) }
}

// atClusterTime is atNow for jobs that compare the time with dates in the catalog.
func (w *Worker) atClusterTime(run func(context.Context, time.Time) error) func(context.Context) error {
	return func(ctx context.Context) error { return run(ctx, w.cat.Clock().Now()) }
}

// raiseLevel finalizes an upgrade that is due, if the settings ask for that.
func (w *Worker) raiseLevel(ctx context.Context) error {
	if !w.opts.AutoFinalize || !w.cat.State().Upgrade().Due() {
		return nil
	}
	u, err := w.cat.Finalize(ctx, false)
	if err != nil || !u.Due() {
		return err
	}
	to := u.To
	w.log.Info("format level raised; older releases can no longer be used", "level", to)
	w.note(ctx, catalog.Event{Kind: "controller", Text: fmt.Sprintf("format level raised to %d; older releases can no longer be used", to)})
	return nil
}

// noteTrash records the trash's size for the metrics. A nil map means that the size is unknown.
func (w *Worker) noteTrash(all map[atoll.MediumID]catalog.Trash) {
	var bytes int64
	for _, t := range all {
		bytes += t.Bytes
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.trash, w.mu.trashBytes, w.mu.trashKnown = int64(len(all)), bytes, all != nil
}
