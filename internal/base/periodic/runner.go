package periodic

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// A job is listed after minFailures in a row that span reportAfter, which outlasts elections and takeovers.
// Its listed error then changes at most once in that time, because each change is written to the catalog.
const (
	minFailures = 3
	reportAfter = time.Minute
)

// Job is work that a server repeats. Only Name and Run are required.
type Job struct {
	Name    string // Name completes "the server cannot ...", and is unique in a runner.
	Run     func(context.Context) error
	If      func() bool   // If reports whether the job is this server's, as when it leads. Any goroutine may call it.
	Else    func()        // Else is called in place of Run while If returns false.
	Timeout time.Duration // Timeout bounds one run.
	Backoff time.Duration // Run itself skips failed work for this long, so an earlier success proves nothing.
}

func (j Job) applies() bool { return j.If == nil || j.If() }

// Runner runs jobs in its callers' goroutines. Its methods may be called concurrently.
type Runner struct {
	Log       *slog.Logger
	HasQuorum func() bool // Failures without a quorum do not count, because that is a problem of its own.
	streaks   sync.Map    // streaks maps the name of each failing job to its streak.
}

// streak is a job's failures since its last success.
type streak struct {
	job          Job
	count        int
	last, logged time.Time
	listed       error
}

// Every runs the jobs in order after each period, until ctx ends.
func (r *Runner) Every(ctx context.Context, period time.Duration, jobs ...Job) {
	for range retry.Every(ctx, period) {
		for _, j := range jobs {
			_ = r.Run(ctx, j) // The failure is recorded, and does not hold up the other jobs.
		}
	}
}

// Paced runs a job after pause, and again after each pause that next returns, until ctx ends.
func (r *Runner) Paced(ctx context.Context, pause time.Duration, next func(took time.Duration, err error) time.Duration, j Job) {
	for retry.Sleep(ctx, pause) == nil {
		began := time.Now()
		err := r.Run(ctx, j)
		pause = next(time.Since(began), err)
	}
}

// Pauses is for Paced: it chooses the pause by the outcome of a run.
func Pauses(afterSuccess, afterFailure time.Duration) func(time.Duration, error) time.Duration {
	return func(_ time.Duration, err error) time.Duration {
		if err != nil {
			return afterFailure
		}
		return afterSuccess
	}
}

// Failing returns the errors of the jobs that keep failing, by name.
func (r *Runner) Failing() map[string]error {
	failing := map[string]error{}
	for _, value := range r.streaks.Range {
		s, _ := value.(streak)
		if s.listed != nil && s.job.applies() {
			failing[s.job.Name] = s.listed
		}
	}
	return failing
}

// Run runs a job once and records the outcome, for a caller with its own loop. Runs of one job must not overlap.
func (r *Runner) Run(ctx context.Context, j Job) (err error) {
	limited, cancel := ctx, func() {}
	if j.Timeout > 0 {
		limited, cancel = context.WithTimeout(ctx, j.Timeout)
	}
	defer cancel()
	began, applies := time.Now(), j.applies()
	if applies && ctx.Err() == nil {
		err = j.Run(limited)
	} else if !applies && j.Else != nil {
		j.Else()
	}
	value, failedBefore := r.streaks.Load(j.Name)
	s, _ := value.(streak)
	switch {
	case ctx.Err() != nil, err == nil && !failedBefore:
	case !r.HasQuorum():
		r.Log.Debug("background job waits for a quorum", "job", j.Name, "err", err)
		if s.listed == nil {
			r.streaks.Delete(j.Name)
		}
	case err != nil:
		s.job, s.count, s.last = j, s.count+1, time.Now()
		level := slog.LevelDebug
		if !failedBefore {
			level, s.logged = slog.LevelInfo, s.last
		} else if s.count >= minFailures && s.last.Sub(s.logged) >= reportAfter {
			level, s.logged, s.listed = slog.LevelWarn, s.last, err
		}
		r.Log.Log(ctx, level, "background job failed; retrying", "job", j.Name, "failures", s.count, "err", err)
		r.streaks.Store(j.Name, s)
	case !applies || began.Sub(s.last) >= j.Backoff:
		r.streaks.Delete(j.Name)
	}
	return err
}

// Start runs each loop in a goroutine. stop cancels their context, waits for them and returns nil.
func Start(ctx context.Context, loops ...func(context.Context)) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
	return func() error {
		cancel()
		wg.Wait()
		return nil
	}
}

// Tick calls fn after each period until stop is called, which waits for it and may be called again.
func Tick(period time.Duration, fn func(context.Context)) (stop func()) {
	end := Start(context.Background(), Loop(period, fn))
	return func() { _ = end() }
}

// Loop returns a loop for Start that calls fn after each period.
func Loop(period time.Duration, fn func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		for range retry.Every(ctx, period) {
			fn(ctx)
		}
	}
}
