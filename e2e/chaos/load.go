package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

// A workload is one client of one medium at one server. It keeps a model of
// the expected data, and is used by one goroutine at a time.
type workload interface {
	// step makes one change and checks the replies.
	step(ctx context.Context) error
	// verify reads everything the client has written and compares it with the
	// model. It needs no free space.
	verify(ctx context.Context) error
	// disconnect drops connections after an error; the next call makes new ones.
	disconnect()
}

// errWrong marks an answer that succeeded and contradicts the model. Any other
// error of a workload is a refusal or an outage, which a fault may cause.
var errWrong = errors.New("wrong answer")

func wrongf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errWrong, fmt.Sprintf(format, args...))
}

// stepTimeout is how long a workload waits for one step.
const stepTimeout = 20 * time.Second

// runner drives a workload and records how it fares.
type runner struct {
	name string
	work workload
	rest time.Duration // rest is the pause between steps.
	busy sync.Mutex    // busy is held during a step or a verification.

	mu       sync.Mutex // mu guards the fields below.
	steps    int
	servedAt time.Time // servedAt is when the last successful step began.
	lastErr  error
	wrong    []error
}

func (r *runner) run(ctx context.Context, minRest time.Duration) {
	for ctx.Err() == nil {
		begun := time.Now()
		err := r.call(context.WithoutCancel(ctx), r.work.step)
		rest := r.rest
		if err == nil {
			r.mu.Lock()
			r.steps, r.servedAt = r.steps+1, begun
			r.mu.Unlock()
		} else {
			rest = 200 * time.Millisecond
		}
		// On a slow machine a client that never rests keeps a lock from the others.
		rest = max(rest, minRest, min(time.Since(begun), time.Second))
		_ = retry.Sleep(ctx, rest)
	}
}

// call runs one method of the workload and keeps its error.
func (r *runner) call(ctx context.Context, method func(context.Context) error) error {
	r.busy.Lock()
	defer r.busy.Unlock()
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := method(ctx)
	if err == nil {
		return nil
	}
	r.work.disconnect()
	err = fmt.Errorf("%s at %s: %w", r.name, time.Now().UTC().Format("15:04:05.000"), err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastErr = err
	if errors.Is(err, errWrong) && len(r.wrong) < 3 {
		r.wrong = append(r.wrong, err)
	}
	return err
}

// Load runs clients of a writeback volume, a file system, a database and a bucket. Each
// medium has clients at two servers, so at least one is not at its primary.
type Load struct {
	// MinRest is the shortest pause between the steps of a client; set it before Start.
	MinRest time.Duration

	c       *Cluster
	runners []*runner
	health  *healthWatch
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// NewLoad creates the media and mounts, and their clients.
func NewLoad(ctx context.Context, c *Cluster, seed uint64) (*Load, error) {
	l := &Load{c: c}
	l.health = &healthWatch{servers: c.Servers, unserved: l.Unserved}
	for _, add := range []func(context.Context, uint64) error{l.addBlocks, l.addDatabase, l.addFiles, l.addObjects} {
		if err := add(ctx, seed); err != nil {
			return nil, fmt.Errorf("set up the load: %w", err)
		}
	}
	return l, nil
}

func (l *Load) add(what string, at *Server, rest time.Duration, w workload) {
	l.runners = append(l.runners, &runner{name: what + " through " + at.Name, work: w, rest: rest})
}

// Start lets the clients work, and watches what status says, until Stop.
func (l *Load) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	for _, r := range l.runners {
		l.wg.Go(func() { r.run(ctx, l.MinRest) })
	}
	l.wg.Go(func() { l.health.run(ctx) })
}

// Stop waits for the steps that have begun.
func (l *Load) Stop() {
	l.cancel()
	l.wg.Wait()
}

// Unserved names the clients that have had no successful step begun after since.
func (l *Load) Unserved(since time.Time) error {
	var errs []error
	for _, r := range l.runners {
		r.mu.Lock()
		if !r.servedAt.After(since) {
			errs = append(errs, fmt.Errorf("%s is not served; its last error: %v", r.name, r.lastErr))
		}
		r.mu.Unlock()
	}
	return errors.Join(errs...)
}

// Recovered waits until every client is served again, and returns how long that
// took and who was last.
func (l *Load) Recovered(ctx context.Context, within time.Duration) (took time.Duration, last, err error) {
	since := time.Now()
	took, err = rig.Eventually(ctx, within, "every client is served", func(context.Context) error {
		err := l.Unserved(since)
		if err != nil {
			last = err
		}
		return err
	})
	return took, last, err
}

// Verify has every client read back its data. It fails when one cannot within
// the limit; wrong answers are left to Wrong.
func (l *Load) Verify(ctx context.Context, within time.Duration) error {
	var errs []error
	for _, r := range l.runners {
		_, err := rig.Eventually(ctx, within, "everything can be read", func(ctx context.Context) error {
			if err := r.call(ctx, r.work.verify); !errors.Is(err, errWrong) {
				return err
			}
			return nil
		})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Wrong returns the wrong answers of all clients and of status.
func (l *Load) Wrong() error {
	errs := []error{l.health.err()}
	for _, r := range l.runners {
		r.mu.Lock()
		errs = append(errs, r.wrong...)
		r.mu.Unlock()
	}
	return errors.Join(errs...)
}

// Steps returns how many steps have succeeded.
func (l *Load) Steps() (n int) {
	for _, r := range l.runners {
		r.mu.Lock()
		n += r.steps
		r.mu.Unlock()
	}
	return n
}

// Close disconnects the clients, which must have been stopped.
func (l *Load) Close() {
	for _, r := range l.runners {
		r.work.disconnect()
	}
}
