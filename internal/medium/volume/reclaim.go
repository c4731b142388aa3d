package volume

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Reclaim waits as long as it can, since the longer a segment lies the more of it
// dies by itself, and then goes on without rest until there is enough again. What
// is enough, the stock, is a few segments for what is on its way and a part of
// the disk. Everything follows from how much of the stock is there:
//
//	above 1.05  segments of which half is dead are compacted now and then, and
//	            others while the server is idle (idlecompact.go)
//	below 1.05  the best segment is compacted, whatever it is, one after the other;
//	            checkpoints come sooner, since what was overwritten counts as dead
//	            only after one
//	below 1     writers are slowed: at three quarters of the stock to the speed at
//	            which reclaim frees space, above that to more, below it to less
const (
	stockSegments = 8
	stockShare    = 50 // 1/50 of the disk
	stockMost     = 6  // and in all no more than 1/6 of it
	stockClean    = 1.05
	stockPace     = 1
	stockHeld     = 0.75

	// easyDead is the part of a segment that must be dead to be compacted while
	// there is room, for which a fifth of the time is taken at most, and half of
	// it from hardUsed on.
	easyDead  = 0.5
	easyShare = 4
	hardUsed  = 0.75
	easyRest  = 10 * time.Second
	// lateShare is the part of the stock that may be on its way back, and lateRest
	// how long to wait for it.
	lateShare = 2
	lateRest  = 5 * time.Millisecond
	// hardRest is when to look again for something to compact.
	hardRest = 100 * time.Millisecond
	// leastDead and mostDead are the part of a segment that must be dead when
	// there is nothing left of the stock, and when all of it is there.
	leastDead = 0.1
	mostDead  = 0.2

	// urgentBytes of log start a checkpoint when space is getting short, or a
	// 1/urgentShare of the disk, and shortBytes when an append found none.
	urgentBytes = 16 << 20
	urgentShare = 16
	shortBytes  = 256 << 10
	// discardBytes of discards start a checkpoint discardDelay later, unless that would
	// write more than an eighth of them.
	discardBytes = 1 << 20
	discardDelay = 2 * time.Second
	// markedBytes of garbage that the mark has yet to pass are worth a checkpoint for a
	// writer without space, and forceEvery is the least time between two such.
	markedBytes = 1 << 20
	forceEvery  = 500 * time.Millisecond
	// gaugeBytes of log, or gaugeTime, are a reason to look how much space there is.
	gaugeBytes = 1 << 20
	gaugeTime  = 20 * time.Millisecond
)

// reclaimer is the state of reaping and compaction.
type reclaimer struct {
	reap  chan struct{} // something for the reaper
	kick  chan struct{} // something for the compactor
	delay paceDelay
	// urgent: space is short, so that checkpoints are written after that many
	// bytes of log; 0 if not.
	urgent atomic.Int64
	short  atomic.Bool  // an append found no space
	now    atomic.Bool  // somebody asked not to rest
	late   int64        // what a newer mark would let encode, at the last look; the first compactor's
	logged atomic.Int64 // bytes since the space was looked at
	looked atomic.Int64 // nanoseconds of the clock, when it was
	wrote  atomic.Int64 // the same of the last append

	working   atomic.Int32 // checkpoints, compactions and removals of versions under way
	reapDue   atomic.Bool  // the reaper was kicked and has not begun
	discarded atomic.Int64 // about so many bytes, since the last checkpoint
	discards  *time.Timer  // fires discardDelay after the first of them
	timed     atomic.Bool  // it is set
	force     atomic.Bool  // a checkpoint is wanted, however short the log
	forced    atomic.Int64 // nanoseconds of the clock, when one last was

	encrypting atomic.Int32 // So many calls of Encrypt are under way.

	warned atomic.Int64 // A failed compaction was last logged at this time, in nanoseconds of the clock.

	sampled atomic.Int64 // The pool has counted this many bytes of reads and writes.
	idle    idleCompaction

	compactBackoff, recodeBackoff spaceBackoff

	mu struct {
		sync.Mutex
		busy    []atoll.Ordinal // segments that are being compacted
		damaged map[atoll.Ordinal]postponed
	}
}

func (r *reclaimer) init() {
	r.reap, r.kick = make(chan struct{}, 1), make(chan struct{}, compactors)
	r.discards = time.NewTimer(discardDelay)
	r.discards.Stop()
	r.delay.init()
	r.idle.period, r.idle.compacted.live = time.Now(), -1
}

// mayWarn returns true once a minute at most. On a full disk, compactions may fail for hours.
func (r *reclaimer) mayWarn() bool {
	last, now := r.warned.Load(), time.Now().UnixNano()
	return now-last >= int64(time.Minute) && r.warned.CompareAndSwap(last, now)
}

// stock tells how much space there is, beside what there should be.
type stock struct {
	medium.Room
	part float64 // of what should be there: 1 or more is enough
	soon float64 // the same when all that is compacted already has come back
	late bool    // much of that has not come back, and copying more only takes room
}

// stockOf judges a room. Where nothing is known there is enough.
func stockOf(r medium.Room) stock {
	if r.Total == 0 {
		return stock{Room: r, part: 2 * stockClean, soon: 2 * stockClean}
	}
	want := min(stockSegments*r.Segment+r.Total/stockShare, r.Total/stockMost)
	s := stock{Room: r, late: r.Coming > want/lateShare}
	part := func(bytes int64) float64 { return float64(bytes) / float64(max(want, 1)) }
	s.part, s.soon = part(r.Free+r.Open+r.Coming/2), part(r.Free+r.Open+r.Coming)
	return s
}

// used returns how full it is, 0 to 1.
func (s stock) used() float64 {
	return atoll.HighWaterPercent/100. - float64(s.Free)/float64(max(s.Total, 1))
}

// clean reports whether something has to be compacted now.
func (s stock) clean() bool { return s.soon < stockClean }

// dead returns the part of a segment that must be dead to be compacted.
func (s stock) dead() float64 {
	if !s.clean() {
		return easyDead
	}
	return leastDead + (mostDead-leastDead)*min(max(s.soon, 0), 1)
}

// Reclaim has the volume look now for what to compact or encode, rested or not. Only a spaceBackoff still holds.
func (v *Volume) Reclaim() {
	v.reclaim.now.Store(true)
	v.kickReclaim()
}

func (v *Volume) kickReclaim() {
	for range compactors {
		select {
		case v.reclaim.kick <- struct{}{}:
		default:
		}
	}
}

// gauge looks how much space there is, and has what is needed done.
func (v *Volume) gauge() {
	if v.look().clean() {
		v.kickReclaim()
		v.pool.kick()
	}
}

// noteLogged counts n bytes that were appended to the log.
func (v *Volume) noteLogged(n int64) {
	v.reclaim.wrote.Store(time.Now().UnixNano())
	if v.admission.exhausted.Load() {
		v.admission.exhausted.Store(false)
	}
	if v.reclaim.logged.Add(n) > gaugeBytes {
		v.gauge()
	}
}

// noteDiscard counts pages that are about to become holes. How many of them hold data that
// no version keeps is known only after the checkpoint that this leads to.
func (v *Volume) noteDiscard(pages uint64) {
	r := &v.reclaim
	r.discarded.Add(min(int64(pages), max(v.mappedPages(), 1)) * atoll.BlockSize)
	v.pool.changed.Store(true)
	if !r.timed.Swap(true) {
		r.discards.Reset(discardDelay)
	}
}

// logInReserve appends a record without payload in the nodes' last reserve.
func (v *Volume) logInReserve(ctx context.Context, rec segment.Record, pages []pageRange) error {
	try := func() error {
		e := v.store.NewEntry()
		e.Add(rec, nil, nil)
		_, err := v.store.AppendMark(ctx, e)
		return v.outcome(ctx, e, err, pages...)
	}
	if err := v.untilSpace(ctx, try(), try); err != nil {
		return err
	}
	v.logBytes.Add(atoll.BlockSize)
	v.hurry()
	return nil
}

// dirtyMap returns how many bytes of the map a checkpoint would write.
func (v *Volume) dirtyMap() int64 {
	v.pages.mu.Lock()
	defer v.pages.mu.Unlock()
	return v.pages.t.dirtyBytes()
}

// overwritten reports whether the log since the last checkpoint may have left more dead than
// the next one costs.
func (v *Volume) overwritten() bool {
	logged := v.logBytes.Load()
	return logged > shortBytes && logged > v.dirtyMap()
}

func (v *Volume) forceCheckpoint() {
	if every(&v.reclaim.forced, forceEvery) {
		v.reclaim.force.Store(true)
		v.kickCheckpoint()
	}
}

// hurry has the volume free what it can, for a writer of any medium that found no space.
func (v *Volume) hurry() {
	v.reclaim.short.Store(true)
	g := v.store.Garbage()
	g.Ready -= g.Deferred
	// Segments that are all dead are no victims: the next manifest drops them.
	dead := g.Ready > 0 && g.Ready > v.store.Room().Coming && len(v.victims(1)) == 0
	if dead || g.Marked >= markedBytes || v.reclaim.discarded.Load() > 0 {
		v.forceCheckpoint()
	} else if v.overwritten() {
		v.kickCheckpoint()
	}
	if g.Ready+g.Cooling > 0 {
		v.kickReclaim()
	}
}

// look looks how much space there is, for writers and checkpoints.
func (v *Volume) look() stock {
	s := stockOf(v.store.Room())
	v.noteSpace(s.Room)
	v.reclaim.looked.Store(time.Now().UnixNano())
	v.reclaim.logged.Store(0)
	waits := s.part < stockPace && v.store.Reclaimable()+v.store.Waiting() > 0
	v.reclaim.delay.set(s, waits)
	switch {
	case s.clean():
		v.reclaim.urgent.Store(max(urgentBytes, s.Total/urgentShare))
		v.kickCheckpoint()
	case v.store.Waiting() > v.opts.CheckpointBytes:
		v.kickCheckpoint()
		fallthrough
	default:
		v.reclaim.urgent.Store(0)
	}
	if s.Free > s.Segment && time.Now().UnixNano()-v.pool.hurried.Load() > int64(time.Second) {
		v.reclaim.short.Store(false)
	}
	return s
}

// compactors is how many segments are compacted at once when space is short, so
// that one is copied while it is found out what lives in another.
const compactors = 2

// compactor compacts while it pays, and as much as has to be. All but the first
// only help when space is short.
func (v *Volume) compactor(first bool) {
	timer := time.NewTimer(easyRest)
	defer timer.Stop()
	var next, nextRecode, nextSearch time.Time
	for {
		select {
		case <-v.reclaim.kick:
		case <-timer.C:
		case <-v.ctx.Done():
			return
		}
		for v.ctx.Err() == nil {
			s := v.look()
			hurry := s.clean() || v.reclaim.short.Load()
			if first && v.reclaim.now.Swap(false) {
				next, nextRecode, nextSearch = time.Time{}, time.Time{}, time.Time{}
			}
			recodes := first && hurry && !time.Now().Before(nextRecode) && v.recodesWhenShort(s)
			if !first && !hurry || hurry && !recodes && v.idleUnderPressure() {
				timer.Reset(easyRest) // or until it is kicked
				break
			}
			if rest := time.Until(next); rest > 0 && (!hurry || rest <= hardRest) {
				timer.Reset(max(rest, hardRest))
				break
			}
			ctx := v.ctx
			if !hurry {
				ctx = qos.WithPacer(ctx, v.opts.Background)
			}
			rest, searches := easyRest, hurry || !time.Now().Before(nextSearch)
			if searches {
				rest = v.compactOne(ctx, s, hurry)
			}
			if first && !hurry && rest == easyRest {
				if searches {
					rest = v.recode(ctx)
					nextSearch = time.Now().Add(v.scaleToSize(rest))
				}
				v.reorderIfIdle(ctx)
				v.compactIfIdle()
			} else if first && hurry && v.store.Garbage().Cooling > 0 {
				rest = min(rest, v.recode(ctx))
			} else if recodes {
				pause := v.recode(qos.WithPacer(ctx, v.opts.Background))
				rest, nextRecode = min(rest, pause), time.Now().Add(pause)
			}
			next = time.Now().Add(rest)
		}
	}
}

// idleUnderPressure reports whether a volume has nothing to compact and no writer that
// could change that.
func (v *Volume) idleUnderPressure() bool {
	return v.quiet() && len(v.victims(1)) == 0 && v.store.Garbage().Cooling == 0
}

// scaleToSize lengthens the rest after a search of all segments, so that searches take the same share of time in
// a large medium as in one of 1 TiB.
func (v *Volume) scaleToSize(rest time.Duration) time.Duration {
	const segmentsPerRest = 1 << 14
	return rest * time.Duration(v.store.Garbage().Segments/segmentsPerRest)
}

// compactOne compacts one segment, if one is worth it, and returns how long to
// rest.
func (v *Volume) compactOne(ctx context.Context, s stock, hurry bool) time.Duration {
	if s.late {
		return lateRest
	}
	if !hurry && v.pool.compacting.Load() == v { // The round takes these segments too, with fewer manifests.
		return easyRest
	}
	if v.reclaim.compactBackoff.waits(s.Free) {
		return hardRest
	}
	begun := time.Now()
	dead := s.dead()
	if v.reclaim.short.Load() {
		dead = medium.LeastDead
	}
	victim, ok := v.reclaim.choose(v.victims(8), dead)
	switch {
	case ok:
	case hurry:
		return hardRest
	default:
		return easyRest
	}
	defer v.reclaim.release(victim.Ordinal)
	v.reclaim.working.Add(1)
	defer v.reclaim.working.Add(-1)
	defer v.pool.takeCompaction(ctx, s)()
	moved, err := v.compact(ctx, victim.Ordinal)
	if victim.Compressed && err == nil { // Blocks counts stored blocks, and moved plain ones.
		moved = victim.Live
	}
	v.reclaim.delay.freed((victim.Blocks - min(moved, victim.Blocks)).Bytes(), begun)
	v.reclaim.noteOutcome(victim.Ordinal, err)
	v.reclaim.compactBackoff.note(err, s.Free)
	took := time.Since(begun)
	failed := err != nil && ctx.Err() == nil
	if failed && v.reclaim.mayWarn() {
		v.log.WarnContext(ctx, "segment not compacted; retrying", "seg", victim.Ordinal, "err", err)
	}
	return s.restAfter(took, hurry, failed)
}

// restAfter returns the pause after a compaction. One that has failed rests no less than one that has succeeded, or
// compaction would take all the time just when saturated disks make it time out.
func (s stock) restAfter(took time.Duration, hurry, failed bool) (rest time.Duration) {
	switch {
	case hurry:
	case s.used() >= hardUsed:
		rest = took
	default:
		rest = easyShare * took
	}
	if failed {
		return max(rest, hardRest)
	}
	return rest
}

// choose takes the first segment that is not being compacted and of which at
// least a part of dead is dead, or that is urgent.
func (r *reclaimer) choose(list []medium.Victim, dead float64) (medium.Victim, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range list {
		if (v.Urgent || float64(v.Blocks-v.Live) >= dead*float64(v.Blocks)) && !slices.Contains(r.mu.busy, v.Ordinal) {
			r.mu.busy = append(r.mu.busy, v.Ordinal)
			return v, true
		}
	}
	return medium.Victim{}, false
}

// claim takes those of a list that are not being compacted, and returns a function
// that gives them back.
func (r *reclaimer) claim(list []medium.Victim) (taken []atoll.Ordinal, done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range list {
		if !slices.Contains(r.mu.busy, v.Ordinal) {
			taken = append(taken, v.Ordinal)
		}
	}
	r.mu.busy = append(r.mu.busy, taken...)
	return taken, func() {
		for _, o := range taken {
			r.release(o)
		}
	}
}

func (r *reclaimer) release(o atoll.Ordinal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.busy = slices.DeleteFunc(r.mu.busy, func(b atoll.Ordinal) bool { return b == o })
}

// mappedPages returns about how many pages hold data.
func (v *Volume) mappedPages() int64 {
	v.pages.mu.Lock()
	defer v.pages.mu.Unlock()
	return v.pages.t.total()
}
