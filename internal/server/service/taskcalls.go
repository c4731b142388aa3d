package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// taskHandle is long work as "atoll task" shows it, whatever runs it.
type taskHandle interface {
	message() *atollv1.Task
	// abort cancels the work, and returns its state when it has ended.
	abort(ctx context.Context) (*atollv1.Task, error)
}

// knownTasks returns the work that this server answers for. A new kind of task is added here.
func (b *Backend) knownTasks(ctx context.Context) []taskHandle {
	all := b.volumeTasks()
	for _, t := range b.tasks.list() {
		all = append(all, t)
	}
	if !api.Forwarded(ctx) { // The server that forwards a call has these too.
		for _, j := range b.cat.State().RemoteJobs.All() {
			all = append(all, jobHandle{b, *j})
		}
		all = append(all, mirrorTasks(b.cat.State().Mirrors)...)
	}
	return all
}

// ListTasks implements api.Tasks. Without all it leaves out those that ended
// more than a minute ago.
func (b *Backend) ListTasks(ctx context.Context, r *atollv1.ListTasksRequest) (*atollv1.ListTasksResponse, error) {
	out := &atollv1.ListTasksResponse{}
	for _, t := range b.knownTasks(ctx) {
		m := t.message()
		if r.All || m.Ended == nil || time.Since(m.Ended.AsTime()) < time.Minute {
			out.Tasks = append(out.Tasks, m)
		}
	}
	var mu sync.Mutex
	err := b.router.Others(ctx, func(_ catalog.Process, c *api.Client) error {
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
		b.log.Debug("tasks of other servers not listed", "err", err)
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
func (b *Backend) volumeTasks() (out []taskHandle) {
	add := func(o *mediaset.Handle, kind, id, what string, done, total int64, unit string, since time.Time) {
		out = append(out, observedTask{&atollv1.Task{Id: b.taskPrefix() + "-" + kind + "-" + id, What: what, Kind: kind, Medium: o.Name(),
			Done: done, Total: total, Unit: unit, State: taskRunning, Started: timestamppb.New(since)}})
	}
	for _, o := range b.volumes.Handles() {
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
			State: taskRunning, Error: m.Error, Started: timestamppb.New(m.Pending.Time)}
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
func (b *Backend) findTask(ctx context.Context, id string) (taskHandle, *api.Client, error) {
	if j, known := b.cat.State().RemoteJobs.Lookup(id); known { // There may be too many to search for each poll.
		return jobHandle{b, *j}, nil, nil
	}
	for _, t := range b.knownTasks(ctx) {
		if t.message().Id == id {
			return t, nil, nil
		}
	}
	prefix, _, _ := strings.Cut(id, "-")
	for _, p := range b.cat.State().Processes {
		if len(prefix) == 8 && strings.HasPrefix(p.ID.String(), prefix) && p.ID != b.session().ID() && p.API != "" && !api.Forwarded(ctx) {
			c, err := b.router.Client(p)
			return nil, c, err
		}
	}
	j, err := b.cat.RemoteJob(ctx, id) // The state may not show a new job yet.
	return jobHandle{b, j}, nil, err
}

// GetTask implements api.Tasks.
func (b *Backend) GetTask(ctx context.Context, r *atollv1.GetTaskRequest) (*atollv1.Task, error) {
	t, c, err := b.findTask(ctx, r.Id)
	if err != nil {
		return nil, err
	}
	if c != nil {
		return c.Tasks.GetTask(api.Forwarding(ctx), r)
	}
	return t.message(), nil
}

// CancelTask implements api.Tasks. It returns when the task has ended.
func (b *Backend) CancelTask(ctx context.Context, r *atollv1.CancelTaskRequest) (*atollv1.Task, error) {
	t, c, err := b.findTask(ctx, r.Id)
	if err != nil {
		return nil, err
	}
	if c != nil {
		return c.Tasks.CancelTask(api.Forwarding(ctx), r)
	}
	return t.abort(ctx)
}
