package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// lookEvery is how often a runner looks for jobs whose pause is over.
	lookEvery = time.Second
	// reportEvery is how often a job's progress is recorded.
	reportEvery = time.Second
	// A failed job pauses for firstPause, doubled each time up to maxPause.
	firstPause = 2 * time.Second
	maxPause   = 5 * time.Minute
	// maxFailures is the number of consecutive failures after which a manually started job is abandoned.
	maxFailures = 8
	// Up to fewJobs, a runner looks at all jobs after each change.
	fewJobs = 64
	// maxEnding is how many canceled jobs a runner begins to end in one look.
	maxEnding = 64
	// maxNotes bounds the notes of a job.
	maxNotes = 20
)

// Versions is the part of manage.Versions that jobs use.
type Versions interface {
	SnapshotAvailable(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error)
	// TakesLargeSnapshot reports whether this server is taking a snapshot of more media than it keeps open.
	TakesLargeSnapshot() bool
	ListVersions(context.Context, *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error)
	DeleteVersion(context.Context, *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error)
	SetSchedule(context.Context, *atollv1.SetScheduleRequest) (*atollv1.SetScheduleResponse, error)
}

// Options are what a runner needs.
type Options struct {
	Catalog  *catalog.Catalog
	Media    *mediaset.Set
	Versions Versions
	Records  *manage.Records
	Remover  *manage.Remover
	Jobs     *periodic.Runner // Jobs runs the leader's periodic work.
	// Session returns the server's present session, Leads whether it is the elected controller.
	Session func() *catalog.Session
	Leads   func() bool
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Stopping is closed when the server begins to stop.
	Stopping   <-chan struct{}
	Memory     *budget.Share
	Background *qos.Background
	Log        *slog.Logger
}

// Runner runs a server's jobs.
type Runner struct {
	opts   Options
	cat    *catalog.Catalog
	slots  int   // slots is how many jobs run at a time.
	memory int64 // memory is the budget of each job.

	deletions deletionLog
	stale     []catalog.RemoteCopyKey // Only upkeep uses these records, which it has yet to refresh in this round.

	// Only Run's goroutine uses these.
	running   map[string]*job
	throttles map[string]*qos.Throttle // The key is the remote's name.
	due       []*catalog.RemoteJob     // dueJobs has returned these jobs at dueAt, and they have not been started since.
	dueAt     time.Time
}

// NewRunner returns a runner that does not run yet.
func NewRunner(o Options) *Runner {
	usable := o.Memory.Ceiling()
	slots := min(max(usable/remote.DefaultMemory, 2), 4)
	return &Runner{
		opts: o, cat: o.Catalog, slots: int(slots), memory: min(max(usable/slots, remote.MinMemory), remote.DefaultMemory),
		running: map[string]*job{}, throttles: map[string]*qos.Throttle{},
	}
}

// job is one attempt at a catalog.RemoteJob.
type job struct {
	catalog.RemoteJob // This is the record as it was claimed. The attempt adds its results.
	throttle          *qos.Throttle
	stop              context.CancelCauseFunc
	done, total       atomic.Int64
}

func (j *job) progress(p remote.Progress) {
	j.done.Store(p.Done)
	j.total.Store(p.Total)
	j.Bytes = p.Transferred
}

func (j *job) note(format string, args ...any) {
	if len(j.Notes) < maxNotes {
		j.Notes = append(j.Notes, fmt.Sprintf(format, args...))
	}
}

// errTaken ends an attempt whose job is no longer this process's.
var errTaken = errors.New("the job is another server's")

// Run works until ctx ends or the server stops. Other servers continue its jobs.
func (r *Runner) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(errTaken)
	wg.Go(func() { r.lead(ctx) })
	wg.Go(func() { r.publish(ctx) })
	wg.Go(func() { r.announceDeletions(ctx) })
	ended := make(chan string)
	for {
		changed, st := r.cat.Changed(), r.cat.State()
		var later <-chan time.Time
		if st.RemoteJobs.Len()+len(r.running) > 0 {
			later = time.After(lookEvery)
			r.supervise(st)
			for _, rec := range r.startable(st) {
				attempt, stop := context.WithCancelCause(ctx)
				j := &job{RemoteJob: rec, throttle: r.throttleOf(rec.Remote), stop: stop}
				r.running[rec.ID] = j
				wg.Go(func() {
					defer stop(nil)
					r.attempt(ctx, attempt, j)
					select {
					case ended <- rec.ID:
					case <-ctx.Done():
					}
				})
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-r.opts.Stopping:
			return
		case id := <-ended:
			delete(r.running, id)
			if len(r.due) == 0 { // Another job may have waited for this one.
				r.dueAt = time.Time{}
			}
		case <-changed:
		case <-later:
		}
	}
}

// supervise stops the jobs that were canceled, and applies changed rates.
func (r *Runner) supervise(st *catalog.State) {
	for id, j := range r.running {
		if now, is := st.RemoteJobs.Lookup(id); !is || now.Cancel {
			j.stop(context.Canceled)
		}
	}
	for name, throttle := range r.throttles {
		if limits := limitsOf(st.Remotes[name]); limits != throttle.Limits() {
			_ = throttle.Set(limits) // The rate was checked when it was set.
		}
	}
}

func limitsOf(rec catalog.Remote) (l qos.Limits) {
	l[qos.BPSTotal].Rate = rec.Rate
	return l
}

func (r *Runner) throttleOf(name string) *qos.Throttle {
	if r.throttles[name] == nil {
		r.throttles[name] = qos.New()
		_ = r.throttles[name].Set(limitsOf(r.cat.State().Remotes[name]))
	}
	return r.throttles[name]
}

// startable returns the jobs that this server should start now. Every job changes the state several times, so
// many jobs are sorted only once in lookEvery.
func (r *Runner) startable(st *catalog.State) (start []catalog.RemoteJob) {
	session, free := r.opts.Session(), r.slots-len(r.running)
	if !session.Valid() || st.Restored != nil {
		return nil
	}
	if st.RemoteJobs.Len() <= fewJobs || time.Since(r.dueAt) >= lookEvery {
		r.due, r.dueAt = nil, time.Now()
		for _, j := range dueJobs(st, session.ID(), r.cat.Clock().Now()) {
			switch {
			case r.running[j.ID] != nil:
			case j.Cancel && len(start) < maxEnding: // A canceled job only has to be ended, and needs no slot.
				start = append(start, *j)
			default:
				r.due = append(r.due, j)
			}
		}
	}
	for ; free > 0 && len(r.due) > 0; r.due = r.due[1:] {
		// The copy of a rule opens its medium to delete a version, which a large snapshot would take for a change.
		if r.due[0].Kind == catalog.JobCopy && r.due[0].Rule != "" && r.opts.Versions.TakesLargeSnapshot() {
			continue
		}
		if j, is := st.RemoteJobs.Lookup(r.due[0].ID); is && j.Active() && j.Process == r.due[0].Process && j.Failures == r.due[0].Failures {
			start, free = append(start, *j), free-1
		}
	}
	return start
}

// dueJobs returns the jobs that a process may start, the oldest first: its own, and those without
// a living process. Of the copies of one medium to one remote, only the oldest is due. The same
// holds for the copies that have found one store full, so that those that fit get their turn,
// and for those that may send the same ancestor's data. A clone's restore waits for its parent's.
func dueJobs(st *catalog.State, me atoll.UUID, now time.Time) []*catalog.RemoteJob {
	var jobs []*catalog.RemoteJob
	for _, j := range st.RemoteJobs.All() {
		if j.Active() {
			jobs = append(jobs, j)
		}
	}
	rank := func(j *catalog.RemoteJob) int {
		if j.Kind == catalog.JobLock { // Locks must not run out behind a long queue of copies.
			return 0
		}
		return 1
	}
	slices.SortFunc(jobs, func(a, b *catalog.RemoteJob) int {
		return cmp.Or(rank(a)-rank(b), a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	copying := make(map[catalog.RemoteCopyKey]bool, len(jobs))
	sending := make(map[catalog.RemoteCopyKey]bool, len(jobs))
	full := map[string]bool{}
	return slices.DeleteFunc(jobs, func(j *catalog.RemoteJob) bool {
		parent, linked := st.RemoteJobs.Lookup(j.Parent)
		queued := linked && parent.Active()
		if key := (catalog.RemoteCopyKey{Medium: j.Medium, Remote: j.Remote}); j.Kind == catalog.JobCopy {
			queued, copying[key] = copying[key], true
			stuck := queued || j.Failures >= stuckAfter // It must not stop the backups of other media.
			for _, key.Medium = range append(slices.Clip(j.Ancestors), j.Medium) {
				queued = queued || sending[key]
				sending[key] = sending[key] || !stuck
			}
		}
		if j.FoundFull && !queued {
			queued, full[j.Remote] = full[j.Remote], true
		}
		_, alive := st.Processes[j.Process]
		// A pause longer than maxPause comes from a clock that was ahead.
		paused := now.Before(j.NotBefore) && j.NotBefore.Sub(now) <= maxPause
		waits := !j.Cancel && (queued || paused)
		runsElsewhere := alive && j.Process != me
		return waits || runsElsewhere
	})
}

// attempt claims a job, runs it under work, and records the outcome under ctx.
func (r *Runner) attempt(ctx, work context.Context, j *job) {
	session := r.opts.Session()
	claimed, err := r.cat.UpdateRemoteJob(ctx, j.ID, func(rec *catalog.RemoteJob) error {
		if !rec.Active() || rec.Process != j.Process || rec.Failures != j.Failures {
			return errTaken
		}
		rec.Process = session.ID()
		return nil
	})
	if err == nil {
		j.RemoteJob, j.Notes = claimed, nil
		var reporter sync.WaitGroup
		reporting, stopReporting := context.WithCancel(work)
		reporter.Go(func() { r.report(reporting, claimed, j, session) })
		err = r.run(work, j)
		stopReporting()
		reporter.Wait()
		if err != nil && work.Err() != nil {
			err = context.Cause(work)
		}
		if ctx.Err() == nil && !errors.Is(err, errTaken) {
			err = r.finish(ctx, j, err)
		}
	}
	if err != nil && ctx.Err() == nil {
		r.opts.Log.Debug("job of a remote not recorded", "task", j.ID, "err", err)
		select { // The cached state may not show the cause yet.
		case <-time.After(lookEvery / 10):
		case <-ctx.Done():
		}
	}
}

// update changes the record of a job that is still this attempt's.
func (r *Runner) update(ctx context.Context, claimed catalog.RemoteJob, change func(*catalog.RemoteJob)) (catalog.RemoteJob, error) {
	return r.cat.UpdateRemoteJob(ctx, claimed.ID, func(rec *catalog.RemoteJob) error {
		if !rec.Active() || rec.Process != claimed.Process {
			return errTaken
		}
		change(rec)
		return nil
	})
}

// report records a job's progress, and stops the job if it is no longer this process's.
func (r *Runner) report(ctx context.Context, last catalog.RemoteJob, j *job, session *catalog.Session) {
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-session.Lost():
			j.stop(errTaken)
			return
		case <-tick.C:
		}
		done, total := j.done.Load(), j.total.Load()
		if done <= last.Done && (total == 0 || total == last.Total) {
			continue
		}
		rec, err := r.update(ctx, last, func(rec *catalog.RemoteJob) {
			if done > rec.Done { // This attempt has got further than any before.
				rec.Failures, rec.Error, rec.ErrorKind, rec.Hint = 0, "", "", ""
			}
			rec.Done, rec.Total = max(rec.Done, done), total
		})
		if err == nil {
			last = rec
		} else if errors.Is(err, errTaken) {
			j.stop(errTaken)
		}
	}
}

// run does the work of a job.
func (r *Runner) run(ctx context.Context, j *job) error {
	if j.Cancel {
		return context.Canceled
	}
	rec, err := r.cat.Remote(ctx, j.Remote)
	if errors.Is(err, atoll.ErrNotExist) {
		return finalError{err}
	}
	if err != nil {
		return err
	}
	claim := r.opts.Memory.Claim()
	defer claim.Release()
	if err := claim.WaitUnbounded(ctx, r.memory); err != nil {
		return err
	}
	store, err := open(ctx, rec, access{job: true, memory: r.memory, rate: j.Rate, throttle: j.throttle})
	if err != nil {
		return err
	}
	defer store.Close()
	switch j.Kind {
	case catalog.JobCopy:
		return r.copy(ctx, store, j)
	case catalog.JobRestore:
		return r.restore(mediaset.AsTransient(ctx), store, j)
	case catalog.JobVerify:
		return r.verify(ctx, store, j)
	case catalog.JobPrune:
		return r.runPrune(ctx, store, j)
	case catalog.JobLock:
		return r.lock(ctx, store, j)
	}
	return fmt.Errorf("a job of kind %q: %w", j.Kind, atoll.ErrUnsupported)
}

// finalError is an error that no retry can help with.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// retryable reports whether a job that has failed so often in a row is tried again. A scheduled
// copy outlasts any outage: the next version would start from the beginning, and on a bad line none
// would ever finish. After other errors it makes way in the end, since they may be this version's.
func retryable(j catalog.RemoteJob, err error) bool {
	if err == nil || j.Cancel || errors.As(err, new(finalError)) {
		return false
	}
	passing := isTransient(err)
	if j.Scheduled || j.FoundFull && errors.Is(err, atoll.ErrNoSpace) {
		return passing || j.Failures < maxFailures
	}
	return passing && j.Failures < maxFailures
}

func isTransient(err error) bool {
	transient := []error{atoll.ErrUnreachable, atoll.ErrUnavailable, atoll.ErrTimeout, atoll.ErrBusy, atoll.ErrConflict,
		atoll.ErrFenced, atoll.ErrClosed, context.DeadlineExceeded, objstore.ErrExpired}
	return slices.ContainsFunc(transient, func(kind error) bool { return errors.Is(err, kind) })
}

// finish records how an attempt has ended.
func (r *Runner) finish(ctx context.Context, j *job, failure error) error {
	rec, err := r.cat.RemoteJob(ctx, j.ID)
	if err != nil {
		return err
	}
	rec.Failures++
	if rec.Cancel && failure != nil {
		failure, j.Cancel = context.Canceled, true
	}
	if !rec.Active() || rec.Process != j.Process {
		return errTaken
	}
	retry, next := retryable(rec, failure), j.Process
	if retry && j.Medium != 0 {
		next = Primary(ctx, r.cat, j.Medium)
	}
	if failure != nil {
		r.cleanUp(ctx, j, failure, retry)
	}
	if !retry {
		r.recordVerification(ctx, rec, failure)
	}
	_, err = r.update(ctx, j.RemoteJob, func(out *catalog.RemoteJob) {
		out.Bytes, out.Notes, out.CopyID, out.Error, out.ErrorKind, out.Hint = j.Bytes, j.Notes, j.CopyID, "", "", ""
		if failure == nil {
			out.Done, out.Total = j.total.Load(), j.total.Load()
		} else {
			out.Failures, out.Error, out.ErrorKind, out.Hint = rec.Failures, failure.Error(), api.KindName(failure), api.Hint(failure)
		}
		if now := r.cat.Clock().Now().UTC(); retry {
			out.Process, out.NotBefore = next, now.Add(min(firstPause<<min(rec.Failures-1, 10), maxPause))
		} else {
			out.Ended = now
		}
	})
	if err == nil {
		r.announce(ctx, rec, failure, retry)
	}
	return err
}

// cleanUp deals with what a failed attempt leaves behind.
func (r *Runner) cleanUp(ctx context.Context, j *job, failure error, retry bool) {
	var err error
	switch {
	case j.Kind == catalog.JobCopy:
		err = r.recordFailure(ctx, j, failure, retry)
	case j.Kind == catalog.JobLock && j.Cancel: // The job has cleared Pending.
		err = r.wantLocks(ctx, j)
	case j.Kind == catalog.JobLock:
		err = r.recordLockFailure(ctx, j, failure, retry)
	case j.Kind == catalog.JobRestore && j.Cancel:
		err = r.removeIncomplete(ctx, j)
	case j.Kind == catalog.JobRestore && !retry:
		err = r.noteIncomplete(ctx, j)
	}
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		r.opts.Log.Warn("cleanup after a failed job of a remote failed", "task", j.ID, "err", err)
	}
}

// announce logs an outcome, and makes an event of it unless it is routine.
func (r *Runner) announce(ctx context.Context, j catalog.RemoteJob, failure error, retry bool) {
	event := catalog.Event{Kind: "remote", Object: cmp.Or(j.Name, j.Remote), Text: Describe(j)}
	switch {
	case retry:
		r.opts.Log.Warn("job of a remote failed; retrying", "task", j.ID, "what", event.Text, "err", failure)
		return
	case failure == nil && (j.Scheduled || j.Scrub != nil):
		return
	case failure == nil && j.Loss != nil:
		event.Level, event.Text = "error", fmt.Sprintf("%s: done, with %s lost", event.Text, atoll.HumanSize(j.Loss.Bytes))
	case failure == nil:
		event.Text += ": done"
	case j.Cancel:
		event.Text += ": canceled"
	default:
		event.Level, event.Text = "error", fmt.Sprintf("%s failed: %v", event.Text, failure)
	}
	r.opts.Note(ctx, event)
}

// Describe says what a job does.
func Describe(j catalog.RemoteJob) string {
	switch j.Kind {
	case catalog.JobCopy:
		return fmt.Sprintf("copy %s@%d to %s", j.Name, j.Version, j.Remote)
	case catalog.JobRestore:
		return fmt.Sprintf("restore %s from %s", j.Name, j.Remote)
	case catalog.JobLock:
		return fmt.Sprintf("lock the copies of rule %s at %s", j.Rule, j.Remote)
	}
	return fmt.Sprintf("%s %s", j.Kind, j.Remote)
}

// Primary returns the process that should run a job about a medium, or zero for any. A restore can
// only run at the primary. A copy can run anywhere, but only there does it see how much it delays
// the medium's clients.
func Primary(ctx context.Context, cat *catalog.Catalog, id atoll.MediumID) atoll.UUID {
	head, err := cat.Head(ctx, id)
	if err != nil {
		return atoll.UUID{}
	}
	return head.Process
}

// Cancel asks a job to stop. It ends as soon as a server has seen that.
func Cancel(ctx context.Context, cat *catalog.Catalog, id string) (catalog.RemoteJob, error) {
	return cat.UpdateRemoteJob(ctx, id, func(j *catalog.RemoteJob) error {
		j.Cancel = j.Cancel || j.Active()
		return nil
	})
}
