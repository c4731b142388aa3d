package service

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

func TestOnlyReceivingMirrorsAreTasks(t *testing.T) {
	pending := &catalog.PendingSnapshot{ID: "ab12", Progress: []catalog.MirrorProgress{{Bytes: 3}, {Bytes: 4}}}
	tasks := mirrorTasks(map[string]catalog.Mirror{
		"shop": {Name: "shop", Role: catalog.MirrorFollower, Pending: pending},
		"idle": {Name: "idle", Role: catalog.MirrorFollower},
		"ours": {Name: "ours", Role: catalog.MirrorSource, Pending: pending},
	})
	if len(tasks) != 1 {
		t.Fatalf("got %d tasks, want 1", len(tasks))
	}
	if m := tasks[0].message(); m.What != "receive mirror shop" || m.Done != 7 {
		t.Errorf("got task %v", m)
	}
	if _, err := tasks[0].abort(t.Context()); !errors.Is(err, atoll.ErrUnsupported) {
		t.Errorf("cancel: %v", err)
	}
}

func TestTaskRunsOnceUntilItIsCanceled(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("disk")
		start := func() *atollv1.Task {
			return r.Must(r.tasks.startTask(ctx, "flatten", r.record("disk"), (*mediaset.Handle).AdmitToVersions, func(ctx context.Context, _ *mediaset.Handle, t *task) error {
				t.progress(1, 2)
				<-ctx.Done()
				return ctx.Err()
			}))
		}
		listed := func(all bool) int {
			return len(r.Must(r.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{All: all})).Tasks)
		}
		id := start().Id
		if again := start(); again.Id != id || again.Done != 1 || again.State != api.TaskRunning {
			r.Errorf("a second start of task %s gives %v", id, again)
		}
		if ended := r.Must(r.Tasks.CancelTask(ctx, &atollv1.CancelTaskRequest{Id: id})); ended.State != api.TaskCancelled || listed(false) != 1 {
			r.Errorf("the canceled task is %v, and %d are listed", ended, listed(false))
		}
		if time.Sleep(time.Minute); listed(false) != 0 || listed(true) != 1 {
			r.Errorf("after a minute %d tasks are listed, of %d", listed(false), listed(true))
		}
		r.Fails(atoll.ErrNotExist, "nosuch")(r.Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: "nosuch"}))
	})
}
