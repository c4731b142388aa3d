package api

import "github.com/atollstore/atoll/internal/api/atollv1"

// TaskError returns the error of a remote's task with its kind and hint; nil if it has none.
func TaskError(t *atollv1.Task) error {
	if t.Error == "" {
		return nil
	}
	failure := t.GetRemote().GetFailure()
	return Told(failure.GetCode(), t.Error, failure.GetHint())
}

// States of a task.
const (
	TaskRunning   = "running"
	TaskDone      = "done"
	TaskFailed    = "failed"
	TaskCancelled = "cancelled"
)
