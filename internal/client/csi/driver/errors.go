package driver

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Status gives an error the gRPC code of its kind, and appends its hint. An error that has a
// code keeps it.
func Status(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	text := err.Error()
	if hint := api.Hint(err); hint != "" {
		text += "; " + hint
	}
	return status.Error(codeOf(err), text)
}

// codeOf chooses the code. The sidecars take CANCELED, DEADLINE_EXCEEDED, UNAVAILABLE and ABORTED
// to mean that the work may have been done, and repeat such a call even if its claim is gone.
func codeOf(err error) codes.Code {
	for _, row := range []struct {
		code  codes.Code
		kinds []error
	}{
		{codes.Canceled, []error{context.Canceled}},
		{codes.DeadlineExceeded, []error{context.DeadlineExceeded, atoll.ErrTimeout}},
		{codes.Unavailable, []error{atoll.ErrUnreachable, atoll.ErrUnavailable, atoll.ErrClosed}},
		{codes.Aborted, []error{atoll.ErrConflict, atoll.ErrFenced}},
		{codes.InvalidArgument, []error{atoll.ErrInvalid, atoll.ErrTooLarge}},
		{codes.NotFound, []error{atoll.ErrNotExist}},
		{codes.AlreadyExists, []error{atoll.ErrExist}},
		{codes.PermissionDenied, []error{atoll.ErrDenied}},
		{codes.FailedPrecondition, []error{atoll.ErrBusy, atoll.ErrReadOnly, atoll.ErrVersion, atoll.ErrUnsupported}},
		{codes.ResourceExhausted, []error{atoll.ErrNoSpace}},
		{codes.DataLoss, []error{atoll.ErrCorrupt}},
	} {
		for _, kind := range row.kinds {
			if errors.Is(err, kind) {
				return row.code
			}
		}
	}
	return codes.Internal
}
