package stream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Registry is where a writer has its segments entered: the medium's record in
// the catalog. One goroutine per writer calls it. A failed call is repeated
// until it succeeds, the writer ends, or it returns ErrFenced, ErrNotExist,
// ErrInvalid or ErrClosed; so each must bear repetition.
type Registry interface {
	// Register enters a new unsealed segment and returns its name, which is
	// never given out twice. It is called before any node hears of the segment.
	Register(ctx context.Context, lane catalog.Lane, copyset atoll.CopysetID, size atoll.BlockNo, tentative bool) (atoll.SegmentID, error)
	// Confirm records that every replica of a tentative segment exists.
	Confirm(ctx context.Context, seg atoll.SegmentID) error
	// Seal records a segment's final length. Segments may be sealed in another
	// order than they were registered.
	Seal(ctx context.Context, s catalog.Sealed) error
	// Abandon takes out a segment in which nothing was acknowledged; its copies,
	// if any, are to be deleted.
	Abandon(ctx context.Context, seg atoll.SegmentID) error
}

// WriterOptions are the settings of OpenWriter. Nodes, Registry and Epoch are
// required; zero values of the rest mean the defaults.
type WriterOptions struct {
	Nodes    *Nodes
	Registry Registry
	Medium   atoll.MediumID // for logs
	Epoch    atoll.Epoch
	Lane     catalog.Lane
	Seq      uint64 // of the first record
	Policy   catalog.Policy
	// Lease tells whether the owner's lease holds: nil when it does, ErrFenced when
	// it is lost for good; after any other error acknowledgements wait. It is asked
	// before every one, must be fast, and may be called at any time. Nil: it holds.
	Lease func() error
	// Class tells how far into the nodes' reserves a segment may go. It may be called
	// at any time. Nil: Ordinary.
	Class func() Class
	// Replicas returns the number of copies if that may change while the writer is open.
	// Nil: that of Policy.
	Replicas func() int
	// MinReplicas returns the number of replicas below which entries wait, for up to MaxReplicaWait. It must be
	// fast. With nil or 0, entries get at least DefaultMin replicas, and time out without those.
	MinReplicas func() int
	// DiskClass returns the disk class if that may change while the writer is open. Nil: that of Policy.
	DiskClass func() string
	// Cipher tells how a segment that the Registry has entered is encrypted. It must be
	// fast. Nil: none is.
	Cipher func(atoll.SegmentID) crypt.Segment
	// Grow starts with small segments, which double up to the size of the policy.
	Grow bool
	// Patient reports whether entries wait beyond Timeout, up to MaxOutage, while the
	// lease is in doubt. Nil: never.
	Patient func() bool
	// Timeout is how long an entry may wait without progress before it fails with ErrUnavailable; 0 means
	// atoll.RequestTimeout. It grows by what the replica timeout exceeds its default.
	Timeout time.Duration
	// Idle is how long an unused segment stays open; 0 means 30 s, negative
	// for ever.
	Idle time.Duration
	// MaxBytes bounds the payload of entries that are not done; 0 means 64 MiB.
	MaxBytes int64
	Log      *slog.Logger
	Metrics  *Metrics
}

// Writer appends to one lane of a medium's log. All methods may be called
// concurrently. Entries take effect in the order in which Submit took them.
type Writer struct {
	opts    WriterOptions
	log     *slog.Logger
	start   time.Time
	bytes   *semaphore.Weighted
	submit  chan *Entry
	answers chan *wire.Append
	results chan event
	catalog chan catalogJob
	asks    chan ask
	dead    chan struct{} // closed when the writer does nothing more
	err     error         // why; set before dead is closed
	closing atomic.Bool
	ctx     context.Context // ends with the writer; for its own goroutines only
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	done struct {
		sync.Mutex // held for memory work only
		tail       Tail
	}

	recording atomic.Int64 // The catalog transaction under way began at this time of Nodes.now; 0 without one.
	retrying  atomic.Bool  // The last segment was paid for from the retry budget, and has had no success yet.

	depth  atomic.Int32 // The core allowed this many blocks in flight at the last acknowledgement.
	alone  atomic.Int32 // batches in a row that were one entry, with none behind it
	queued atomic.Int32 // entries given to submit that the core does not have yet

	// The rest belongs to whoever has the turn: the goroutine of run, or one that
	// appends or brings an answer (direct.go).
	turn    sync.Mutex // held for nothing that waits
	staged  staged
	stall   stallClock
	core    *writerCore
	ring    [maxEntries]*Entry // by position modulo size
	seq     uint64
	segs    []*writerSeg
	flights []*flight // by slot; all that were ever made
	idle    []*flight
	burst   []*wire.Append
	waiters []chan error // for a Roll
	closers []chan error
	timer   *time.Timer
	armed   time.Duration // when the timer fires; 0 if it does not
	looked  time.Duration // when it last looked for more nodes
	asked   time.Duration // when it last looked whether its copyset is being changed
	recs    []segment.Record
	crcs    []uint32
	header  segment.Head

	lastUsed atoll.Ordinal // The last batch went to this segment.
}

// ask is a request to the writer's goroutine.
type ask struct {
	kind eventKind // evRoll or evClose
	done chan error
}

// writerSeg is a segment as the shell knows it.
type writerSeg struct {
	no    segNo
	id    atoll.SegmentID
	ids   []atoll.NodeID
	size  atoll.BlockNo
	class Class
	nodes []wire.Node
	sum   uint32 // of the last batch header

	runners  []atoll.UUID // These processes ran the nodes when the segment was registered.
	reached  segmentProgress
	cipher   crypt.Segment
	progress []*progress
	windows  []*qos.Window
	creating context.Context // It ends when the segment is given up.
	giveUp   context.CancelFunc
	chain    []int // Large batches pass through the replicas with these indexes.
}

// restarted reports whether another process runs one of the segment's nodes by now.
func (s *writerSeg) restarted(st *catalog.State) bool {
	for i, id := range s.ids {
		if rec := st.Nodes[id]; rec.Up && rec.Process != s.runners[i] {
			return true
		}
	}
	return false
}

// DefaultMin returns the least number of healthy nodes with which a policy lets
// writing go on: MinReplicas, or one less than Replicas but at least one. So
// with three copies writing goes on with two healthy nodes; segments made then
// have two copies, and repair completes them later.
func DefaultMin(p catalog.Policy) int {
	if p.MinReplicas > 0 {
		return min(p.MinReplicas, max(p.Replicas, 1))
	}
	return max(1, p.Replicas-1)
}

// OpenWriter starts a writer. It touches no node and no catalog record before
// the first entry comes. The caller must have recovered the segments of earlier
// epochs, and must Close the writer.
func OpenWriter(o WriterOptions) (*Writer, error) {
	if o.Nodes == nil || o.Registry == nil || o.Policy.Replicas < 1 || o.Policy.Replicas > atoll.MaxCopies || o.Policy.Segment > atoll.MaxSegmentBlocks {
		return nil, fmt.Errorf("open writer of medium %v: bad options: %w", o.Medium, atoll.ErrInvalid)
	}
	if o.Policy.Segment == 0 {
		o.Policy.Segment = atoll.SegmentBlocks
	}
	if o.Timeout == 0 {
		o.Timeout = atoll.RequestTimeout
	}
	if o.Idle == 0 {
		o.Idle = 30 * time.Second
	}
	if o.MaxBytes == 0 {
		o.MaxBytes = 64 << 20
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	w := &Writer{
		opts: o, log: o.Log.With("medium", o.Medium, "epoch", o.Epoch, "lane", o.Lane),
		start: time.Now(), bytes: semaphore.NewWeighted(o.MaxBytes), seq: o.Seq,
		submit: make(chan *Entry, 512), answers: make(chan *wire.Append, 4096),
		results: make(chan event, 64), catalog: make(chan catalogJob, 64),
		asks: make(chan ask), dead: make(chan struct{}), timer: time.NewTimer(time.Hour),
	}
	w.timer.Stop()
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.core = newWriterCore(coreConfig{
		nodes: writerView{w}, idle: max(o.Idle, 0),
		segment: atoll.BlockNo(o.Policy.Segment), retry: 10 * time.Millisecond, retryMax: time.Second, pipe: 32, bulk: bulkBlocks,
	})
	w.core.share = newFairShare(w)
	w.wg.Go(w.runCatalog)
	w.wg.Go(w.run)
	return w, nil
}

// Append submits an entry and waits for it. When nothing else is to be done, the
// caller's goroutine does the work, disks included, and may then be held beyond
// the end of ctx for as long as those take.
func (w *Writer) Append(ctx context.Context, e *Entry) error {
	if err := w.admit(ctx, e); err != nil {
		return err
	}
	if !w.carry(e) {
		if err := w.queue(ctx, e); err != nil {
			return err
		}
	}
	return e.Wait(ctx)
}

// Submit hands an entry to the writer. It waits only while the queue is full.
// When it returns nil, the entry belongs to the writer until Wait; after an
// error it is the caller's and nothing of it was written.
func (w *Writer) Submit(ctx context.Context, e *Entry) error {
	if err := w.admit(ctx, e); err != nil {
		return err
	}
	return w.queue(ctx, e)
}

// admit checks an entry and waits for room for it; it is the writer's then.
func (w *Writer) admit(ctx context.Context, e *Entry) error {
	if len(e.recs) == 0 || e.busy {
		return fmt.Errorf("append an empty or busy entry: %w", atoll.ErrInvalid)
	}
	if !fitsBatch(len(e.recs), e.blocks) {
		return fmt.Errorf("append %d records with %d blocks in one entry: %w", len(e.recs), e.blocks, atoll.ErrTooLarge)
	}
	if w.closing.Load() {
		return w.closedErr()
	}
	if err := w.bytes.Acquire(ctx, w.weight(e)); err != nil {
		return fmt.Errorf("append: queue is full: %w: %w", atoll.ErrTimeout, err)
	}
	e.begin()
	return nil
}

// queue gives an admitted entry to the writer's goroutine.
func (w *Writer) queue(ctx context.Context, e *Entry) error {
	w.queued.Add(1)
	select {
	case w.submit <- e:
	default:
		select {
		case w.submit <- e:
		case <-ctx.Done():
			return w.takeBack(e, fmt.Errorf("append: queue is full: %w: %w", atoll.ErrTimeout, ctx.Err()))
		case <-w.dead:
			return w.takeBack(e, w.closedErr())
		}
	}
	select {
	case <-w.dead:
		w.failQueued()
	default:
	}
	return nil
}

func (w *Writer) weight(e *Entry) int64 {
	return min(int64(e.blocks+1)*atoll.BlockSize, w.opts.MaxBytes)
}

func (w *Writer) takeBack(e *Entry, err error) error {
	w.queued.Add(-1)
	w.bytes.Release(w.weight(e))
	e.busy = false
	return err
}

func (w *Writer) closedErr() error {
	select {
	case <-w.dead:
		return w.err
	default:
		return fmt.Errorf("append to a closed writer: %w", atoll.ErrClosed)
	}
}

// failQueued fails what is queued after the writer's end. Both the ending
// writer and a submitter that came too late call it, so no entry is left behind.
func (w *Writer) failQueued() {
	for {
		select {
		case e := <-w.submit:
			w.finish(e, w.err)
		default:
			return
		}
	}
}

func (w *Writer) finish(e *Entry, err error) {
	n := w.weight(e)
	e.finish(err)
	w.bytes.Release(n)
}

// Roll seals the open segment once everything in it is acknowledged, and
// returns when the catalog has it. Entries submitted meanwhile go to the next
// segment. Without an open segment it waits for earlier seals only.
func (w *Writer) Roll(ctx context.Context) error { return w.ask(ctx, evRoll) }

// ask waits for the writer to do something to what is open; without a deadline
// of the caller's, until the writers of this process have made no progress for atoll.RequestTimeout.
func (w *Writer) ask(ctx context.Context, kind eventKind) error {
	if _, bounded := ctx.Deadline(); !bounded {
		limited, cancel := context.WithTimeout(ctx, MaxOutage)
		defer cancel()
		var stop context.CancelFunc
		ctx, stop = w.opts.Nodes.WhileWriting(limited, atoll.RequestTimeout)
		defer stop()
	}
	a, asks := ask{kind, make(chan error, 1)}, w.asks
	if ctx.Err() != nil {
		asks = nil // nothing is begun for who has given up
	}
	select {
	case asks <- a:
	case <-w.dead:
		return w.err
	case <-ctx.Done():
		return fmt.Errorf("seal the open segment: %w: %w", atoll.ErrTimeout, ctx.Err())
	}
	select {
	case err := <-a.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("seal the open segment: %w: %w", atoll.ErrTimeout, ctx.Err())
	}
}

// Err returns why the writer ended, nil while it runs.
func (w *Writer) Err() error {
	select {
	case <-w.dead:
		return w.err
	default:
		return nil
	}
}

// Close waits for the queued entries, seals what is open and ends the writer.
// When ctx ends first, or the lease is lost, whatever is not acknowledged fails
// and the segments stay unsealed for recovery. Only a call to a hung disk outlasts it.
func (w *Writer) Close(ctx context.Context) error {
	w.closing.Store(true)
	err := w.ask(ctx, evClose)
	w.cancel()
	w.wg.Wait()
	if errors.Is(w.err, atoll.ErrClosed) && (err == nil || errors.Is(err, atoll.ErrClosed)) {
		return nil
	}
	if err == nil {
		err = w.err
	}
	return fmt.Errorf("close writer of medium %v: %w", w.opts.Medium, err)
}

// policy returns the policy for the next segment.
func (w *Writer) policy() catalog.Policy {
	p := w.opts.Policy
	if w.opts.DiskClass != nil {
		p.Class = w.opts.DiskClass()
	}
	if w.opts.Replicas != nil {
		if n := w.opts.Replicas(); n != p.Replicas {
			p.Replicas, p.MinReplicas = n, 0
		}
	}
	if n := w.minReplicas(p.Replicas); n > 0 {
		p.MinReplicas = n
	}
	return p
}

// configure gives the core the settings that may change while the writer is open.
func (w *Writer) configure() {
	cfg := &w.core.cfg
	cfg.copies = w.opts.Policy.Replicas
	if w.opts.Replicas != nil {
		cfg.copies = w.opts.Replicas()
	}
	cfg.minCopies = w.minReplicas(cfg.copies)
	cfg.abandoned = slices.ContainsFunc(w.flights, func(f *flight) bool { return f.pending > 0 && f.batch < w.core.firstNo })
	w.checkHosts()
	cfg.stall = w.opts.Nodes.replicaTimeout()
	cfg.timeout = w.opts.Nodes.allowForStall(w.opts.Timeout)
}

func (w *Writer) now() time.Duration { return time.Since(w.start) }

// run is the writer's goroutine: it collects what has happened, lets the core
// decide, and carries it out.
func (w *Writer) run() {
	for full := false; ; {
		submit := w.submit
		if full {
			submit = nil
		}
		var in input
		select {
		case in.entry = <-submit:
		case in.answer = <-w.answers:
		case in.result = <-w.results:
		case in.ask = <-w.asks:
		case <-w.timer.C:
			in.tick = true
		case <-w.ctx.Done():
			in.stop = true
		}
		// Let those run that were woken together with this goroutine, so that
		// what they bring goes into the same batch.
		runtime.Gosched()
		w.turn.Lock()
		more := w.take(in)
		full = w.core.room() == 0
		w.turn.Unlock()
		if !more {
			return
		}
	}
}

// input is what woke the writer's goroutine; one of the fields is set.
type input struct {
	entry      *Entry
	answer     *wire.Append
	result     event
	ask        ask
	tick, stop bool
}

// take does what an input calls for and reports whether the writer goes on.
func (w *Writer) take(in input) bool {
	ev := event{kind: evTick}
	switch {
	case in.answer != nil:
		w.burst = append(w.burst, in.answer)
	case in.result.kind != 0:
		ev = in.result
	case in.ask.kind == evRoll:
		ev.kind = evRoll
		w.waiters = append(w.waiters, in.ask.done)
	case in.ask.kind != 0:
		ev.kind = in.ask.kind
		w.closers = append(w.closers, in.ask.done)
	case in.tick:
		w.armed = 0
	case in.stop:
		err := fmt.Errorf("writer closed early: %w", atoll.ErrClosed)
		if lost := w.lease(); isFenced(lost) {
			err = lost
		}
		w.core.stop(err)
	}
	w.collect()
	w.apply(ev, in.entry, w.submit)
	if w.core.stopped != nil {
		w.end()
		return false
	}
	w.arm()
	return true
}

// collect takes the answers that are there, without waiting.
func (w *Writer) collect() {
	for {
		select {
		case a := <-w.answers:
			w.burst = append(w.burst, a)
		default:
			return
		}
	}
}

func (w *Writer) lease() error {
	if w.opts.Lease == nil {
		return nil
	}
	return w.opts.Lease()
}

// apply tells the core what happened and carries out what it decides. The lease
// is checked after the answers came in (W1). Only the writer's goroutine may give it
// more entries to take: it can hold an earlier one while others have the turn.
func (w *Writer) apply(ev event, e *Entry, more <-chan *Entry) {
	lease := w.lease()
	ev.now, ev.valid = w.now(), lease == nil
	w.configure()
	w.excuseOutage(ev)
	w.excuseShortfall(ev.now)
	w.excuseCatalog()
	if isFenced(lease) {
		w.core.apply(event{kind: evLost, now: ev.now})
	}
	for i, a := range w.burst {
		w.answer(a, ev)
		w.burst[i] = nil
	}
	w.burst = w.burst[:0]
	if e != nil {
		w.enqueue(e, ev)
	}
	// Entries that the core is done with keep their places until its effects have been carried out.
	for w.ring[w.core.tail%maxEntries] == nil {
		select {
		case e := <-more:
			w.enqueue(e, ev)
			continue
		default:
		}
		break
	}
	w.register(&ev)
	if ev.kind == evTick && w.core.short() && ev.now-w.looked > time.Second && ev.now-w.core.cur.opened > shortRoll {
		w.looked = ev.now
		ev.whole = !w.backlogged() && w.opts.Nodes.Whole(w.policy()) && w.opts.Nodes.mayReturn()
	}
	w.moveOn(ev)
	w.core.apply(ev)
	w.core.settle()
	for _, fx := range w.core.take() {
		w.do(fx)
	}
	if ev.kind == evRecorded {
		if s := w.seg(ev.seg); s.sum == 0 && ev.err == nil {
			w.releaseUnused(s)
		}
		w.segs = slices.DeleteFunc(w.segs, func(s *writerSeg) bool { return s.no == ev.seg })
	}
}

// lookEvery is how often a writer with an open segment looks whether to move on.
const lookEvery = 2 * time.Second

// moveOn rolls, or gives up the next segment, when a member of its copyset is being replaced,
// which waits until no segment of it is unsealed. It does the same when a member holds its writes back,
// or has restarted: after a crash, a replica cannot vouch for its length alone until it is sealed (R1).
func (w *Writer) moveOn(ev event) {
	if ev.now-w.asked < lookEvery/2 || w.core.cur == nil || w.core.rolling == w.core.cur {
		return
	}
	w.asked = ev.now
	w.adjustIdle()
	st := w.opts.Nodes.State()
	busy := w.core.head < w.core.tail || ev.now-w.core.lastUse < lookEvery/2
	leave := func(s *coreSeg) bool {
		changed := len(st.CopysetOf(s.id).Moves) > 0 && !w.backlogged() || w.seg(s.no).restarted(st)
		return changed || busy && writerView{w}.holdsBack(s)
	}
	if next := w.core.next; next != nil && next.state != segRegistering && leave(next) {
		w.core.apply(event{kind: evDropNext, now: ev.now, valid: ev.valid})
	}
	if leave(w.core.cur) {
		w.core.apply(event{kind: evRoll, now: ev.now, valid: ev.valid})
	}
}

func (w *Writer) enqueue(e *Entry, ev event) {
	w.queued.Add(-1)
	if w.core.head == w.core.tail {
		w.stall.begin(ev.now)
	}
	e.queued = ev.now
	e.seq = w.seq
	w.seq += uint64(len(e.recs))
	w.ring[w.core.tail%maxEntries] = e
	w.core.apply(event{kind: evEntry, now: ev.now, valid: ev.valid, recs: len(e.recs), block: e.blocks, class: e.class()})
}

// register notes a newly registered segment before the core hears of it.
func (w *Writer) register(ev *event) {
	if ev.kind != evRegistered || ev.err != nil {
		return
	}
	s := &writerSeg{no: ev.seg, id: ev.id, ids: ev.nodes, size: ev.size, class: ev.class, nodes: make([]wire.Node, len(ev.nodes))}
	for i, id := range ev.nodes {
		s.nodes[i] = w.opts.Nodes.conn(id)
		s.runners = append(s.runners, w.opts.Nodes.State().Nodes[id].Process)
		s.progress = append(s.progress, w.opts.Nodes.progressOf(id))
		s.windows = append(s.windows, w.opts.Nodes.windowOf(id))
	}
	if w.opts.Cipher != nil {
		s.cipher = w.opts.Cipher(s.id)
	}
	s.chain = w.opts.Nodes.chainOf(s)
	s.creating, s.giveUp = context.WithCancel(w.ctx)
	w.segs = append(w.segs, s)
}

func (w *Writer) seg(no segNo) *writerSeg {
	for _, s := range w.segs {
		if s.no == no {
			return s
		}
	}
	atoll.Assert(false, "writer of medium %v: no segment number %d", w.opts.Medium, no)
	return nil
}

// arm sets the timer for the core's next tick. A timer that is set for earlier
// is left alone.
func (w *Writer) arm() {
	at, ok := w.core.wake()
	if w.core.stopped == nil && w.core.cur != nil { // to look whether to move on
		if soon := w.core.now + lookEvery; !ok || at > soon {
			at, ok = soon, true
		}
	}
	if !ok || w.armed != 0 && w.armed <= at {
		return
	}
	w.armed = at
	w.timer.Reset(max(at-w.now(), 0))
}

// end fails what is left and lets everybody know.
func (w *Writer) end() {
	for _, fx := range w.core.take() {
		w.do(fx)
	}
	w.err = w.core.stopped
	w.cancel()
	w.timer.Stop()
	close(w.dead)
	w.closing.Store(true) // only now, so that who sees it finds the reason
	w.failQueued()
	for _, f := range w.flights {
		if f.pending > 0 {
			f.vec.Release() // the copies hold their own references
		}
	}
	for _, c := range append(w.waiters, w.closers...) {
		c <- w.err
	}
}

// do carries out one effect.
func (w *Writer) do(fx effect) {
	switch fx.kind {
	case fxSend:
		w.send(fx)
	case fxAck:
		w.stall = stallClock{since: w.core.now}
		w.opts.Nodes.acknowledged.Store(int64(w.core.share.now()))
		if w.retrying.Load() && w.retrying.Swap(false) {
			w.opts.Nodes.retries.succeeded()
		}
		w.ack(fx)
	case fxFail:
		if errors.Is(fx.err, atoll.ErrUnavailable) {
			w.stall.timedOut = w.core.now
		} else { // A refusal, as for lack of space, is an answer.
			w.stall = stallClock{since: w.core.now}
		}
		w.fail(fx)
	case fxSuspect:
		if errors.Is(fx.err, errServerStalled) {
			w.opts.Nodes.suspectServer(fx.node, fx.err)
		} else {
			w.opts.Nodes.Suspect(fx.node, fx.err)
		}
	case fxCreate:
		w.create(fx)
	case fxSealNodes:
		w.assertSeal(fx)
		w.sealNodes(fx)
	case fxRecord, fxAbandon:
		w.seg(fx.seg).giveUp()
		w.assertSeal(fx)
		w.report(fx)
	case fxRegister, fxConfirm:
		w.report(fx)
	case fxRolled:
		for _, c := range w.waiters {
			c <- nil
		}
		w.waiters = w.waiters[:0]
	case fxStopped:
		if isFenced(fx.err) {
			w.log.Warn("writer stopped", "err", fx.err)
		}
	}
}

func (w *Writer) entryAt(pos uint64) *Entry {
	e := w.ring[pos%maxEntries]
	w.ring[pos%maxEntries] = nil
	return e
}
