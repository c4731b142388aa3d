package api

import (
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Remotes are the places outside the cluster that keep copies of media.
type Remotes = atollv1connect.RemoteServiceHandler

// TaskError returns the error of a remote's task with its kind and hint; nil if it has none.
func TaskError(t *atollv1.Task) error {
	if t.Error == "" {
		return nil
	}
	failure := t.GetRemote().GetFailure()
	return Told(failure.GetCode(), t.Error, failure.GetHint())
}
