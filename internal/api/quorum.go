package api

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// noQuorumError names the cause in the place of the request to the catalog that happened to fail.
type noQuorumError struct{ error }

// Error implements error.
func (noQuorumError) Error() string { return "no quorum: this server cannot reach the catalog" }

// Unwrap keeps the kind, by which callers decide whether to retry.
func (e noQuorumError) Unwrap() error { return e.error }

// WithoutQuorum rewords an error of a server that has no quorum, unless the error has another cause.
func WithoutQuorum(err error) error {
	unanswered := errors.Is(err, atoll.ErrTimeout) || errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, context.DeadlineExceeded)
	if !unanswered || errors.Is(err, context.Canceled) {
		return err
	}
	return WithHint(noQuorumError{err}, `"atoll status" shows which servers answer, and what to do`)
}

// failure prepares the error of a call for the wire.
func (i serverInterceptor) failure(err error) error {
	if err != nil && !i.monitor.HasQuorum() {
		err = WithoutQuorum(err)
	}
	return toConnect(err)
}
