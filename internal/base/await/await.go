package await

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// Timeout is how long a request is retried. It does not interrupt a try.
	Timeout = 30 * time.Second
	// Limit is how long a request may wait in all, as for an open that is under way on saturated disks.
	Limit = 2 * time.Minute

	// Each try reads the catalog, and hundreds of requests may wait at once. So a pause grows to 1/pauseShare of
	// the time that its request has waited, up to longestPause.
	pauseShare   = 32
	longestPause = time.Second
)

// Outcome says what has become of a try.
type Outcome int

// A try that returns no error is done, whatever its outcome.
const (
	Done    Outcome = iota // The result is final, even if it is an error.
	NotSent                // The request has changed nothing and never will: no primary got it, or accepted it.
	Unknown                // A primary may have run the request, or may still run it.
)

// If returns o if another try may succeed, and Done otherwise.
func (o Outcome) If(transient bool) Outcome {
	if transient {
		return o
	}
	return Done
}

// PrimaryLost reports whether err says that a primary cannot be reached, was replaced or has closed the medium.
func PrimaryLost(err error) bool {
	return errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrFenced) || errors.Is(err, atoll.ErrClosed)
}

// Primary calls try until it is done, Timeout has passed or ctx has ended, and returns the last try's error.
// After an unknown outcome it repeats only an idempotent request.
func Primary(ctx context.Context, idempotent bool, try func() (Outcome, error)) error {
	return PrimaryWithin(ctx, Timeout, 100*time.Millisecond, idempotent, try)
}

// PrimaryWithin is Primary for a caller that has a reason for other times. Its first pauses double up to usualPause.
func PrimaryWithin(ctx context.Context, timeout, usualPause time.Duration, idempotent bool, try func() (Outcome, error)) error {
	begun, backoff := time.Now(), retry.NewBackoff(10*time.Millisecond, usualPause)
	for pause := time.Duration(0); ; pause = backoff.Next() { // After a handover, the next primary is already there.
		outcome, err := try()
		repeat := outcome == NotSent || outcome == Unknown && idempotent
		if err == nil || !repeat {
			return err
		}
		waited := time.Since(begun)
		if pause > 0 {
			pause = max(pause, min(waited/pauseShare, longestPause).Truncate(time.Millisecond))
		}
		if waited >= timeout || retry.Sleep(ctx, pause) != nil {
			return err
		}
	}
}
