package mediaset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A medium that fails while it is open is closed and opened again. Until it has opened,
// here or at another server, it is listed as down; so is one whose writes make no progress.

const (
	// superviseEvery is how often open media are looked at.
	superviseEvery = time.Second
	// stalledAfter is how long acknowledged writes may wait without progress before the
	// medium counts as down.
	stalledAfter = 7 * time.Second
	// reopenEvery is the time between tries to open a medium that is down.
	reopenEvery = 5 * time.Second
	// reopenRarely is added to that while nodes are down: a try is then slow, likely to
	// fail, and keeps the medium from being removed meanwhile.
	reopenRarely = time.Minute
	// maxParallelReopens media are reopened at a time, so that they share their flushes.
	maxParallelReopens = 64
)

// mediumFailure says why a medium is down.
type mediumFailure struct {
	name  string
	kind  catalog.MediumKind
	err   error
	retry time.Time // retry is when to reopen the medium. It is zero while the medium is open and stalled.

	openTimedOut bool // An open has failed for lack of time.
}

// failureLog has the media that are down at this server.
type failureLog struct {
	mu   sync.Mutex
	down map[atoll.MediumID]mediumFailure
}

func (l *failureLog) set(rec catalog.Medium, f mediumFailure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down == nil {
		l.down = map[atoll.MediumID]mediumFailure{}
	}
	f.name, f.kind = rec.Name, rec.Kind
	l.down[rec.ID] = f
}

func (l *failureLog) openTimedOut(id atoll.MediumID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.down[id].openTimedOut
}

func (l *failureLog) clear(id atoll.MediumID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.down, id)
}

// clearStalled forgets a medium only if it is listed as stalled.
func (l *failureLog) clearStalled(id atoll.MediumID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down[id].retry.IsZero() {
		delete(l.down, id)
	}
}

func (l *failureLog) all() map[atoll.MediumID]mediumFailure {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.down)
}

// MediaProblems lists the media that are down at this server, by name. It does not wait.
func (v *Set) MediaProblems() []catalog.Problem {
	waiting := v.waitingForReplicas()
	list := slices.Collect(maps.Values(waiting))
	for id, f := range v.failures.all() {
		if waiting[id].Code != "" {
			continue
		}
		p := catalog.Problem{
			Code: "medium-failed", Severity: catalog.SeverityCritical, Object: f.name, Private: true,
			Text: fmt.Sprintf("%s %q cannot be used: %v", naming.KindName(f.kind), f.name, f.err),
			Fix:  fmt.Sprintf("the server keeps trying to open it; if all nodes are up (atoll node ls), run: atoll check %s", catalog.Operand(f.name)),
		}
		if f.retry.IsZero() || f.openTimedOut { // A check would only add to the load.
			p.Code, p.Text = "medium-stalled", fmt.Sprintf("%s %q cannot be written: %v", naming.KindName(f.kind), f.name, f.err)
			p.Fix = `writes resume by themselves; if no other problem explains the wait, check the load with "atoll top", and the server's log`
		}
		if errors.Is(f.err, crypt.ErrKey) {
			p.Code, p.Fix = "key-missing", "nothing is damaged; restart the server with that key in its --key-file or from its --key-command"
		}
		list = append(list, p)
	}
	slices.SortFunc(list, func(a, b catalog.Problem) int { return cmp.Compare(a.Object, b.Object) })
	return list
}

// failure returns why an open medium has to be opened again, or nil.
func (o *Handle) failure() error { return cmp.Or(o.storeFailure(), o.slot.Err()) }

// storeFailure is like failure, but ignores the file system or database, which is watched separately.
func (o *Handle) storeFailure() error { return cmp.Or(o.medium.Err(), o.volume.Err()) }

// mustStayOpen reports whether closing an idle medium now could lose acknowledged writes.
func (o *Handle) mustStayOpen() bool {
	if !o.usable() || !o.medium.Valid() {
		return false
	}
	waiting, _ := o.volume.Backlog()
	return waiting || !o.medium.Serves() || o.medium.CloseWouldWait()
}

// waitsForQuorum returns medium.Options.Patient. A file system waits out a loss of quorum, but
// not the server's stop: one failed write would end its mounts, and with them what
// programs have written and not synced.
func (v *Set) waitsForQuorum(rec catalog.Medium) func() bool {
	if rec.Kind != catalog.KindFS {
		return nil
	}
	return func() bool {
		select {
		case <-v.stopping:
			return false
		default:
			return true
		}
	}
}

// noteOpen records the outcome of opening a medium. It is not a failure of this server if the medium
// is gone, has another primary or needs a forced recovery.
func (v *Set) noteOpen(ctx context.Context, rec catalog.Medium, err error) {
	var unverified *stream.DoubtError
	harmless := slices.ContainsFunc([]error{atoll.ErrBusy, atoll.ErrFenced, atoll.ErrClosed}, func(kind error) bool { return errors.Is(err, kind) })
	if errors.Is(err, atoll.ErrNotExist) { // What is missing may be a part of a live medium.
		now, lookup := v.cat.Medium(ctx, rec.ID)
		harmless = lookup != nil || now.State != catalog.MediumLive
	}
	if errors.Is(err, crypt.ErrKey) && v.opts.Keys == nil && v.cat.State().Encryption.Key != "" {
		harmless = true // A server without keys only stores data.
	}
	if err == nil || harmless || errors.As(err, &unverified) || rec.State != catalog.MediumLive || v.opening.Err() != nil {
		v.failures.clear(rec.ID)
		return
	}
	v.failures.set(rec, mediumFailure{err: err, retry: time.Now().Add(reopenEvery), openTimedOut: errors.Is(err, atoll.ErrTimeout)})
}

// noteEnd records whether a medium is being closed because it has failed.
func (v *Set) noteEnd(o *Handle) {
	if err := o.failure(); err != nil && o.medium.Valid() {
		v.failures.set(o.medium.Info(), mediumFailure{err: err, retry: time.Now()})
		return
	}
	v.failures.clearStalled(o.id)
}

// supervise closes media that have failed, notes those that are stalled, and opens those
// that are down, until ctx ends.
func (v *Set) supervise(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	reopening := make(chan struct{}, 1)
	var backlogs map[*Handle]backlog
	for range retry.Every(ctx, superviseEvery) {
		v.resignWaitingAtStop(&wg)
		backlogs = v.inspect(backlogs, time.Now())
		if down := v.failures.all(); len(down) > 0 && len(reopening) == 0 {
			reopening <- struct{}{}
			wg.Go(func() {
				defer func() { <-reopening }()
				v.reopenAll(ctx, down)
			})
		}
	}
}

// backlog is how far a volume had got with its writes, and since when.
type backlog struct {
	progress uint64
	since    time.Time
}

// inspect looks at each open medium once. It takes the backlogs of the last call and
// returns the present ones.
func (v *Set) inspect(before map[*Handle]backlog, now time.Time) map[*Handle]backlog {
	backlogs := map[*Handle]backlog{}
	for _, o := range v.Handles() {
		if err := o.storeFailure(); err != nil {
			v.log.Warn("medium failed; reopening", "medium", o.id, "name", o.name, "err", err)
			o.Drop()
			continue
		}
		waiting, progress := o.volume.Backlog()
		b, known := before[o]
		if !known || b.progress != progress {
			b = backlog{progress, now}
		}
		if waiting {
			backlogs[o] = b
		}
		if waiting && now.Sub(b.since) >= stalledAfter || o.medium.Stalled() >= stalledAfter {
			v.failures.set(o.medium.Info(), mediumFailure{err: errStalled})
		} else {
			v.failures.clearStalled(o.id)
		}
	}
	return backlogs
}

var errStalled = errors.New("its writes do not reach the nodes")

// reopenAll reopens the media that are due, some at a time.
func (v *Set) reopenAll(ctx context.Context, down map[atoll.MediumID]mediumFailure) {
	var g errgroup.Group
	g.SetLimit(maxParallelReopens)
	for id, f := range down {
		g.Go(func() error {
			v.reopen(ctx, id, f)
			return nil
		})
	}
	_ = g.Wait() // The goroutines return no errors.
}

// reopen finds out whether a medium is still down.
func (v *Set) reopen(ctx context.Context, id atoll.MediumID, f mediumFailure) {
	if f.retry.IsZero() && !v.Has(id) {
		v.failures.clearStalled(id)
	}
	due := f.retry
	for _, n := range v.cat.State().Nodes {
		if n.State == catalog.NodeActive && !n.Up {
			due = f.retry.Add(reopenRarely)
		}
	}
	if f.retry.IsZero() || time.Now().Before(due) {
		return
	}
	rec, err := v.cat.Medium(ctx, id)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State != catalog.MediumLive {
		v.failures.clear(id)
		return
	}
	if err != nil {
		return
	}
	switch other, err := v.PrimaryOf(ctx, id); {
	case err != nil:
	case other != nil:
		v.failures.clear(id)
	case v.Has(id):
	default:
		if o, err := v.AcquireTransient(ctx, rec); err == nil { // The open records the outcome.
			o.Release()
		}
	}
}
