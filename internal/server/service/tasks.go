package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// keptTasks is how many ended tasks are remembered.
const keptTasks = 256

// task is one piece of long work. Its fields but mu are set once.
type task struct {
	id, what, kind, medium, unit string
	started                      time.Time
	cancel                       context.CancelFunc
	ended                        chan struct{}

	mu struct {
		sync.Mutex
		done, total int64
		state       string
		err         error
		end         time.Time
	}
}

// progress reports how far the task is.
func (t *task) progress(done, total int64) {
	t.mu.Lock()
	t.mu.done, t.mu.total = done, total
	t.mu.Unlock()
}

// finish notes how the task ended.
func (t *task) finish(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.end, t.mu.err = time.Now(), err
	switch {
	case err == nil:
		t.mu.state = api.TaskDone
	case errors.Is(err, context.Canceled):
		t.mu.state = api.TaskCancelled
	default:
		t.mu.state = api.TaskFailed
	}
}

func (t *task) message() *atollv1.Task {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := &atollv1.Task{
		Id: t.id, What: t.what, Kind: t.kind, Medium: t.medium, Unit: t.unit, Done: t.mu.done, Total: t.mu.total,
		State: t.mu.state, Started: timestamppb.New(t.started),
	}
	if t.mu.err != nil {
		out.Error = t.mu.err.Error()
	}
	if !t.mu.end.IsZero() {
		out.Ended = timestamppb.New(t.mu.end)
	}
	return out
}

// taskSet runs this server's tasks.
type taskSet struct {
	wg   sync.WaitGroup
	ctx  context.Context
	stop context.CancelFunc
	mu   struct {
		sync.Mutex
		last   int
		all    []*task // in order of start
		closed bool
	}
}

func newTaskSet() *taskSet {
	s := &taskSet{}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// run starts a task. prefix names the process in the task's id. ErrClosed when
// the server is stopping.
func (s *taskSet) run(prefix string, t *task, fn func(context.Context, *task) error) (*task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return nil, fmt.Errorf("start task %q: %w", t.what, atoll.ErrClosed)
	}
	s.mu.last++
	t.id, t.started, t.ended = prefix+"-"+strconv.Itoa(s.mu.last), time.Now(), make(chan struct{})
	t.mu.state = api.TaskRunning
	ctx, cancel := context.WithCancel(s.ctx)
	t.cancel = cancel
	s.mu.all = append(s.mu.all, t)
	s.forget()
	s.wg.Go(func() {
		defer cancel()
		defer close(t.ended)
		err := fn(ctx, t)
		if err != nil && ctx.Err() != nil {
			err = context.Canceled
		}
		t.finish(err)
	})
	return t, nil
}

// forget drops the oldest of many ended tasks. s.mu is held.
func (s *taskSet) forget() {
	for i := 0; i < len(s.mu.all) && len(s.mu.all) > keptTasks; {
		select {
		case <-s.mu.all[i].ended:
			s.mu.all = slices.Delete(s.mu.all, i, i+1)
		default:
			i++
		}
	}
}

func (s *taskSet) list() []*task {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.all)
}

// close cancels all tasks and waits for them.
func (s *taskSet) close() error {
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.stop()
	s.wg.Wait()
	return nil
}

// taskPrefix begins the ids of this process's tasks.
func (svc *taskService) taskPrefix() string { return svc.session().ID().String()[:8] }

// startTask opens a medium and, if admit agrees, runs work on it as a task of this server. If the medium
// has a running task of that kind, it returns that one.
func (svc *taskService) startTask(ctx context.Context, kind string, rec catalog.Medium, admit func(*mediaset.Handle) error, work func(context.Context, *mediaset.Handle, *task) error) (*atollv1.Task, error) {
	for _, t := range svc.running.list() {
		m := t.message()
		if m.Kind == kind && t.medium == rec.Name && m.State == api.TaskRunning {
			return m, nil
		}
	}
	o, err := svc.media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	if err := admit(o); err != nil {
		o.Release()
		return nil, err
	}
	t, err := svc.running.run(svc.taskPrefix(), &task{what: kind + " " + rec.Name, kind: kind, medium: rec.Name, unit: "bytes"}, func(ctx context.Context, t *task) error {
		defer o.Release()
		return work(ctx, o, t)
	})
	if err != nil {
		o.Release()
		return nil, err
	}
	return t.message(), nil
}

// abort implements taskHandle.
func (t *task) abort(ctx context.Context) (*atollv1.Task, error) {
	t.cancel()
	select {
	case <-t.ended:
		return t.message(), nil
	case <-ctx.Done():
		return nil, fmt.Errorf("cancel task %q: %w", t.id, atoll.ErrTimeout)
	}
}
