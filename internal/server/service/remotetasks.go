package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The jobs of remotes are shown as tasks. Their records are in the catalog, so any server answers
// for them. Task.medium stays empty: with it, a medium's owner could see and cancel them.

func jobTask(j catalog.RemoteJob) *atollv1.Task {
	t := &atollv1.Task{
		Id: j.ID, What: offsite.Describe(j), Kind: string(j.Kind), Unit: "bytes", Done: j.Done, Total: j.Total,
		State: taskRunning, Error: j.Error, Started: timestamppb.New(j.Created),
		Remote: &atollv1.RemoteWork{Remote: j.Remote, Medium: j.Name, Version: j.Version, CopyId: j.CopyID, Bytes: j.Bytes, Notes: j.Notes},
	}
	t.Remote.Loss = lossMessage(j.Loss)
	if j.Error != "" {
		t.Remote.Failure = &atollv1.ErrorDetail{Code: j.ErrorKind, Hint: j.Hint}
	}
	switch {
	case j.Active():
		return t
	case j.Error == "":
		t.State = TaskDone
	case j.Cancel:
		t.State, t.Error, t.Remote.Failure = taskCancelled, "", nil
	default:
		t.State = TaskFailed
	}
	t.Ended = timestamppb.New(j.Ended)
	return t
}

// jobHandle is the taskHandle of a job.
type jobHandle struct {
	b   *Backend
	job catalog.RemoteJob
}

func (h jobHandle) message() *atollv1.Task { return jobTask(h.job) }

func (h jobHandle) abort(ctx context.Context) (*atollv1.Task, error) {
	b, id := h.b, h.job.ID
	j, err := offsite.Cancel(ctx, b.cat, id)
	if err != nil {
		return nil, err
	}
	for j.Active() {
		changed := b.cat.Changed()
		now, err := b.cat.RemoteJob(ctx, id)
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
	return jobTask(j), nil
}
