package history

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// maxDelay is how late a sample may be taken. After a longer pause it is not known when
	// the counters rose, and a gap stays.
	maxDelay = time.Minute
	// saveEvery bounds what a crash loses of the history of a cluster's only server.
	saveEvery = 5 * time.Minute
	// A server asks others to fill its gaps at most every fillSteps steps, and waits fillWait for them.
	fillSteps = 6
	fillWait  = 2 * time.Second
	// pointsInRange is about how many points Points returns for a long range.
	pointsInRange = 360
)

// Cluster is what a recorder needs of its server.
type Cluster interface {
	// Publish writes the server's counters into its record if they have changed.
	Publish(ctx context.Context) error
	// State returns what the server knows of the cluster, and whether that is up to date.
	State() (st *catalog.State, current bool)
	// Fetch returns the samples that other servers have from a time on, encoded.
	Fetch(ctx context.Context, from time.Time) [][]byte
}

// Options configure a recorder.
type Options struct {
	Cluster Cluster
	Path    string        // Path names the history file.
	Step    time.Duration // Tests set Step, in whole ms; 0 selects the constant Step.
	Log     *slog.Logger
}

// Recorder keeps the history at one server. Its methods may be called concurrently.
type Recorder struct {
	cluster Cluster
	path    string
	step    time.Duration
	log     *slog.Logger
	stop    func() error

	// Only the sampling goroutine uses the next two fields.
	counters map[run]counters
	counted  time.Time // counted is the end of the last sample; zero if there is nothing to compare with.

	mu struct {
		sync.Mutex
		samples series
		unsaved bool
		filled  time.Time // filled is when other servers were last asked.
	}
}

// run is one run of a server. Unlike the id of its process it outlasts a lost session.
type run struct {
	member  string
	started int64
}

// counters holds the last observed counters of a run.
type counters struct {
	catalog.Activity
	seen time.Time
}

// Start loads the file and records until Close.
func Start(o Options) *Recorder {
	r := &Recorder{cluster: o.Cluster, path: o.Path, step: cmp.Or(o.Step, Step), log: o.Log, counters: map[run]counters{}}
	samples, err := load(r.path)
	if err != nil {
		r.log.Warn("history not loaded; the charts start over", "file", r.path, "err", err)
	}
	r.mu.samples = samples.trim(time.Now())
	r.sample(time.Now(), r.floor(time.Now()))
	r.stop = periodic.Start(context.Background(), r.record)
	return r
}

// Close stops recording and saves the history. A failure to save it is only logged.
func (r *Recorder) Close() error {
	defer r.save()
	return r.stop()
}

// floor returns the beginning of the step that t is in.
func (r *Recorder) floor(t time.Time) time.Time {
	return time.UnixMilli(t.UnixMilli() - t.UnixMilli()%r.step.Milliseconds())
}

// record publishes at the beginning of each step, and samples in its middle.
func (r *Recorder) record(ctx context.Context) {
	wait := func(d time.Duration) bool { return retry.Sleep(ctx, min(d, r.step)) == nil }
	for saved := time.Now(); ; {
		begins := r.floor(time.Now()).Add(r.step)
		if !wait(time.Until(begins)) {
			return
		}
		publishing, cancel := context.WithTimeout(ctx, Step/2)
		if err := r.cluster.Publish(publishing); err != nil && ctx.Err() == nil {
			r.log.Debug("activity not published", "err", err)
		}
		cancel()
		if !wait(time.Until(begins.Add(r.step / 2))) {
			return
		}
		r.sample(time.Now(), r.floor(time.Now()))
		if time.Since(saved) >= saveEvery {
			r.save()
			saved = time.Now()
		}
	}
}

// sample records the steps up to end. If it is late, it divides the activity evenly among them.
func (r *Recorder) sample(now, end time.Time) {
	st, current := r.cluster.State()
	if !current || end.Equal(r.counted) {
		return
	}
	begin := r.counted
	rise := r.count(st, now)
	r.counted = end
	if begin.IsZero() || end.Before(begin) || end.Sub(begin) > maxDelay {
		return
	}
	space := st.SpaceUse()
	r.mu.Lock()
	defer r.mu.Unlock()
	for left := int64(end.Sub(begin) / r.step); left > 0; left-- {
		share := rise
		for _, n := range share.Counters() {
			*n /= left
		}
		rise = rise.Since(share)
		r.mu.samples = r.mu.samples.put(Sample{
			Time: end.Add(-time.Duration(left) * r.step).UnixMilli(), Activity: share,
			Total: max(space.Total, 0), Used: max(space.Used, 0), Reclaimable: max(space.Reclaimable, 0),
		})
	}
	r.mu.samples, r.mu.unsaved = r.mu.samples.trim(now), true
}

// count returns by how much the counters of all servers have risen since the last call.
func (r *Recorder) count(st *catalog.State, now time.Time) (rise catalog.Activity) {
	for _, p := range st.Processes {
		key := run{p.Member, p.Started.UnixNano()}
		before, known := r.counters[key]
		own := p.Activity.Since(before.Activity)
		if known || now.Sub(p.Started) <= maxDelay { // Otherwise it is not known when the counters rose.
			rise = rise.Plus(own)
		}
		r.counters[key] = counters{before.Plus(own), now}
	}
	maps.DeleteFunc(r.counters, func(_ run, c counters) bool { return now.Sub(c.seen) > Keep })
	return rise
}

// Samples returns this server's samples since from, encoded.
func (r *Recorder) Samples(from time.Time) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Encode(r.mu.samples.between(from, time.Now()))
}

// Points returns the history of a range that ends now, and the step of its points.
func (r *Recorder) Points(ctx context.Context, now time.Time, span time.Duration) ([]Point, time.Duration) {
	step := max((span+pointsInRange*r.step-1)/(pointsInRange*r.step), 1) * r.step
	r.fillGaps(ctx, now)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.samples.between(now.Add(-span), now).points(r.step, step), step
}

// fillGaps asks other servers for what is missing here, unless that was done lately.
func (r *Recorder) fillGaps(ctx context.Context, now time.Time) {
	from, ask := r.firstGap(now)
	if !ask {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, fillWait)
	defer cancel()
	for _, encoded := range r.cluster.Fetch(ctx, from) {
		samples, err := Decode(encoded)
		if err != nil {
			r.log.Debug("history of another server not taken", "err", err)
			continue
		}
		r.mu.Lock()
		r.mu.samples, r.mu.unsaved = r.mu.samples.fill(series(samples).between(from, now)).trim(now), true
		r.mu.Unlock()
	}
}

// firstGap returns where the first gap since the cluster's creation begins, and whether to ask for it now.
func (r *Recorder) firstGap(now time.Time) (at time.Time, ask bool) {
	st, _ := r.cluster.State()
	at = now.Add(-Keep)
	if at.Before(st.Cluster.Created) {
		at = st.Cluster.Created
	}
	at = r.floor(at).Add(r.step)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(st.Processes) < 2 || now.Sub(r.mu.filled) < fillSteps*r.step {
		return at, false
	}
	for _, e := range r.mu.samples.between(at, now) {
		if e.Time != at.UnixMilli() {
			break
		}
		at = at.Add(r.step)
	}
	if now.Sub(at) <= 2*r.step { // This interval is not sampled yet.
		return at, false
	}
	r.mu.filled = now
	return at, true
}
