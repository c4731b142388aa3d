package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// taskService serves TaskService.
type taskService struct {
	cat     *catalog.Catalog
	media   *mediaset.Set
	router  *route.Router
	session func() *catalog.Session
	log     *slog.Logger
	running *taskSet
}

// taskHandle is long work as "atoll task" shows it, whatever runs it.
type taskHandle interface {
	message() *atollv1.Task
	// abort cancels the work, and returns its state when it has ended.
	abort(ctx context.Context) (*atollv1.Task, error)
}

// knownTasks returns the work that this server answers for. A new kind of task is added here.
func (svc *taskService) knownTasks(ctx context.Context) []taskHandle {
	all := svc.volumeTasks()
	for _, t := range svc.running.list() {
		all = append(all, t)
	}
	if !api.Forwarded(ctx) { // The server that forwards a call has these too.
		for _, j := range svc.cat.State().RemoteJobs.All() {
			all = append(all, jobHandle{svc.cat, *j})
		}
		all = append(all, mirrorTasks(svc.cat.State().Mirrors)...)
	}
	return all
}

// ListTasks serves the API call. Without all it leaves out those that ended
// more than a minute ago.
func (svc *taskService) ListTasks(ctx context.Context, r *atollv1.ListTasksRequest) (*atollv1.ListTasksResponse, error) {
	out := &atollv1.ListTasksResponse{}
	for _, t := range svc.knownTasks(ctx) {
		m := t.message()
		if r.All || m.Ended == nil || time.Since(m.Ended.AsTime()) < time.Minute {
			out.Tasks = append(out.Tasks, m)
		}
	}
	var mu sync.Mutex
	err := svc.router.Others(ctx, func(_ catalog.Process, c *api.Client) error {
		resp, err := c.Tasks.ListTasks(api.Forwarding(ctx), r)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		out.Tasks = append(out.Tasks, resp.Tasks...)
		return nil
	})
	if err != nil {
		svc.log.Debug("tasks of other servers not listed", "err", err)
	}
	slices.SortFunc(out.Tasks, func(a, b *atollv1.Task) int {
		return cmp.Or(a.Started.AsTime().Compare(b.Started.AsTime()), cmp.Compare(a.Id, b.Id))
	})
	return out, nil
}

// observedTask is work that can be watched as a task, but not canceled.
type observedTask struct{ state *atollv1.Task }

func (t observedTask) message() *atollv1.Task { return t.state }

func (t observedTask) abort(context.Context) (*atollv1.Task, error) {
	return nil, fmt.Errorf("task %q (%s) cannot be canceled: %w", t.state.Id, t.state.What, atoll.ErrUnsupported)
}

// volumeTasks returns the imports that are under way here, and the reclaiming of deleted versions.
func (svc *taskService) volumeTasks() (out []taskHandle) {
	add := func(o *mediaset.Handle, kind, id, what string, done, total int64, unit string, since time.Time) {
		out = append(out, observedTask{&atollv1.Task{Id: svc.taskPrefix() + "-" + kind + "-" + id, What: what, Kind: kind, Medium: o.Name(),
			Done: done, Total: total, Unit: unit, State: api.TaskRunning, Started: timestamppb.New(since)}})
	}
	for _, o := range svc.media.Handles() {
		if s := o.Import(); s != nil {
			id := fmt.Sprintf("%.8x", sha256.Sum256([]byte(s.ID()))) // The import's own ID is a credential, and viewers see tasks.
			add(o, "import", id, "import to "+o.Name(), s.Written(), 0, "bytes", s.Begun())
		}
		n, since := int64(0), time.Now()
		for _, v := range o.Volume().Versions() {
			if v.Flags&medium.FlagDeleting != 0 {
				n, since = n+1, minTime(since, v.Time)
			}
		}
		if n > 0 {
			add(o, "reap", o.ID().String(), fmt.Sprintf("reclaim deleted versions of %s", o.Name()), 0, n, "versions", since)
		}
	}
	return out
}

// mirrorTasks returns the transfers of the snapshots that followers are receiving.
func mirrorTasks(mirrors map[string]catalog.Mirror) (out []taskHandle) {
	for _, m := range mirrors {
		if m.Role != catalog.MirrorFollower || m.Pending == nil {
			continue
		}
		t := &atollv1.Task{Id: "mirror-" + m.Pending.ID, What: "receive mirror " + m.Name, Kind: "mirror", Unit: "bytes",
			State: api.TaskRunning, Error: m.Error, Started: timestamppb.New(m.Pending.Time)}
		for _, p := range m.Pending.Progress {
			t.Done += p.Bytes
		}
		out = append(out, observedTask{t})
	}
	return out
}

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// findTask finds a task, or else returns a client of the server that runs it.
func (svc *taskService) findTask(ctx context.Context, id string) (taskHandle, *api.Client, error) {
	if j, known := svc.cat.State().RemoteJobs.Lookup(id); known { // There may be too many to search for each poll.
		return jobHandle{svc.cat, *j}, nil, nil
	}
	for _, t := range svc.knownTasks(ctx) {
		if t.message().Id == id {
			return t, nil, nil
		}
	}
	prefix, _, _ := strings.Cut(id, "-")
	for _, p := range svc.cat.State().Processes {
		if len(prefix) == 8 && strings.HasPrefix(p.ID.String(), prefix) && p.ID != svc.session().ID() && p.API != "" && !api.Forwarded(ctx) {
			c, err := svc.router.Client(p)
			return nil, c, err
		}
	}
	j, err := svc.cat.RemoteJob(ctx, id) // The state may not show a new job yet.
	return jobHandle{svc.cat, j}, nil, err
}

func (svc *taskService) GetTask(ctx context.Context, r *atollv1.GetTaskRequest) (*atollv1.Task, error) {
	t, c, err := svc.findTask(ctx, r.Id)
	if err != nil {
		return nil, err
	}
	if c != nil {
		return c.Tasks.GetTask(api.Forwarding(ctx), r)
	}
	return t.message(), nil
}

// CancelTask serves the API call. It returns when the task has ended.
func (svc *taskService) CancelTask(ctx context.Context, r *atollv1.CancelTaskRequest) (*atollv1.Task, error) {
	t, c, err := svc.findTask(ctx, r.Id)
	if err != nil {
		return nil, err
	}
	if c != nil {
		return c.Tasks.CancelTask(api.Forwarding(ctx), r)
	}
	return t.abort(ctx)
}

// jobHandle is the taskHandle of a job.
type jobHandle struct {
	cat *catalog.Catalog
	job catalog.RemoteJob
}

func (h jobHandle) message() *atollv1.Task { return offsite.JobTask(h.job) }

func (h jobHandle) abort(ctx context.Context) (*atollv1.Task, error) {
	cat, id := h.cat, h.job.ID
	j, err := offsite.Cancel(ctx, cat, id)
	if err != nil {
		return nil, err
	}
	for j.Active() {
		changed := cat.Changed()
		now, err := cat.RemoteJob(ctx, id)
		if errors.Is(err, atoll.ErrNotExist) { // A scheduled copy has finished first.
			j.Ended, j.Error = time.Now(), ""
			break
		}
		if err != nil {
			return nil, err
		}
		j = now
		if !j.Active() {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("cancel task %q: %w", id, atoll.ErrTimeout)
		}
	}
	return offsite.JobTask(j), nil
}
