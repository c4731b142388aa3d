package maintenance

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/retry"
)

// leadEvery is how often the leader looks at the trash and the schedules.
const leadEvery = 2 * time.Second

// passLimit bounds a pass of the leader. The next one continues its work.
const passLimit = time.Minute

// lead runs the leader's periodic tasks, such as emptying the trash and creating scheduled versions. It is
// harmless if two servers believe that they lead: each step is one transaction, or at worst creates an extra
// version.
func (w *Worker) lead(ctx context.Context) {
	var scarcity Scarcity
	var rewound time.Time
	compare := &comparer{w: w}
	for range retry.Every(ctx, leadEvery) {
		if err := catalog.CheckLevel(w.cat.State().Cluster, w.opts.Level); err != nil {
			w.opts.Fail(err) // The format level was raised while this server was cut off.
			return
		}
		if err := w.expireHosts(ctx, time.Now()); err != nil && ctx.Err() == nil {
			w.log.Warn("maintenance of a host not ended; retrying", "err", err)
		}
		if !w.leads() {
			w.noteTrash(nil)
			scarcity = Scarcity{}
			continue
		}
		if w.cat.State().Restored != nil {
			compare.run(ctx)
			continue
		}
		pass, done := context.WithTimeout(ctx, passLimit)
		if err := w.raiseLevel(pass); err != nil && ctx.Err() == nil {
			w.log.Warn("format level not raised", "err", err)
		}
		if err := w.opts.StepAuthorities(pass); err != nil && ctx.Err() == nil {
			w.log.Warn("CA rotation step failed; retrying", "err", err)
		}
		if err := w.ExpireTrash(pass, time.Now(), &scarcity); err != nil && ctx.Err() == nil {
			w.log.Warn("trash purge failed", "err", err)
		}
		if time.Since(rewound) > rewindEvery && w.RewindSchedules(pass, time.Now()) == nil { // After a failure, the next pass retries.
			rewound = time.Now()
		}
		if err := w.stepEncryption(pass); err != nil && ctx.Err() == nil {
			w.log.Warn("key rotation not finished; retrying", "err", err)
		}
		if err := w.RunSchedules(ctx, time.Now()); err != nil && ctx.Err() == nil {
			w.log.Warn("scheduled versions not created; retrying in a minute", "err", err)
		}
		done()
	}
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
