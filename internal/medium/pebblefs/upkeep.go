package pebblefs

import (
	"context"
	"errors"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const (
	// measureBytes is how many committed bytes trigger a new measurement of the store.
	measureBytes = 1 << 20
	// largeBatch is the size from which a batch claims space while it is being logged.
	largeBatch = 256 << 10
	// upkeepTick is the interval between rounds while work is pending.
	upkeepTick = 500 * time.Millisecond
	// After a compaction has failed the next waits retryMin, doubling up to retryMax.
	retryMin = 500 * time.Millisecond
	retryMax = 8 * time.Second
	// errorPause slows Pebble's background jobs, which retry a failed read immediately.
	errorPause = 50 * time.Millisecond
)

// upkeep is the state of the goroutine that watches a writable store. It runs and pauses
// compactions, holds writers back when these fall behind, reports to the volume what space
// the store needs and will free, and starts reclaim. An idle index has no timer.
type upkeep struct {
	compactAt, stopAt int // At these numbers of level 0 sublevels, compactions begin and writers wait.

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup
	kick chan struct{}

	open    context.Context // open ends just before Pebble closes, which may be long after ctx.
	closing context.CancelFunc

	claim    *volume.Claim                 // claim is nil if the index is not stored in a volume.
	owed     atomic.Int64                  // owed is how many bytes the index had yet to write at the last measurement.
	written  atomic.Int64                  // written counts the bytes committed since that measurement.
	logging  atomic.Int64                  // logging counts the bytes claimed for the batches in inLog, and by ClaimSpace.
	inLog    sync.Map                      // inLog maps each large *pebble.Batch on its way to the log to the bytes claimed.
	stall    atomic.Pointer[chan struct{}] // Writers wait until stall is closed. It is nil if they need not wait.
	failures atomic.Int64                  // failures counts consecutive failed compactions.
	retryAt  atomic.Int64                  // retryAt is when compactions resume, in Unix nanoseconds.
	warned   atomic.Int64                  // warned is when a background error was last logged, in Unix nanoseconds.

	postponed atomic.Bool // Compactions are postponed (ingest.go).
	flushing  atomic.Bool // A memtable is being flushed, or will be again.

	reclaim reclaimer
	quiet   quietTimer
}

func (u *upkeep) init() {
	u.ctx, u.stop = context.WithCancel(context.Background())
	u.open, u.closing = context.WithCancel(context.Background())
	u.kick = make(chan struct{}, 1)
	u.quiet.init()
}

func (u *upkeep) wake() {
	select {
	case u.kick <- struct{}{}:
	default:
	}
}

// listener returns the handlers of Pebble's events. Most run under Pebble's lock.
func (x *Index) listener() *pebble.EventListener {
	u := &x.upkeep
	return &pebble.EventListener{
		FlushBegin: func(pebble.FlushInfo) { u.flushing.Store(true) },
		FlushEnd: func(info pebble.FlushInfo) {
			u.flushing.Store(info.Err != nil)
			u.wake()
		},
		TableStatsLoaded: func(pebble.TableStatsInfo) { u.wake() },
		CompactionEnd: func(info pebble.CompactionInfo) {
			if info.Err == nil {
				u.failures.Store(0)
			} else if !errors.Is(info.Err, pebble.ErrCancelledCompaction) {
				pause := min(retryMin<<min(u.failures.Add(1)-1, 8), retryMax)
				u.retryAt.Store(time.Now().Add(pause).UnixNano())
				x.scheduler.pause()
			}
			x.scheduler.failing.Store(u.failures.Load() > 0)
			u.wake()
		},
		BackgroundError: func(err error) {
			now := time.Now().UnixNano()
			if now-u.warned.Load() > int64(time.Minute) && x.Err() == nil && u.ctx.Err() == nil {
				u.warned.Store(now)
				x.failure.log.Warn("background work of the index failed; retrying", "err", err)
			}
			if !calledByCompaction() { // Compactions have a pause of their own, which holds no lock.
				_ = retry.Sleep(u.open, errorPause)
			}
		},
	}
}

// calledByCompaction reports whether the background error that is being handled is a compaction's. Only the stack
// tells: Pebble names no job, and jobs that open the same table at the same time get the same error value.
func calledByCompaction() bool {
	return strings.Contains(string(debug.Stack()), ".(*DB).handleCompactFailure(")
}

func (x *Index) startUpkeep() {
	u := &x.upkeep
	if x.fs != nil {
		u.claim = x.fs.vol.NewClaim()
	}
	u.wg.Go(func() {
		defer u.setStall(false)
		for {
			var tick <-chan time.Time
			if x.maintain() {
				tick = time.After(upkeepTick)
			}
			select {
			case <-u.kick:
			case <-tick:
			case <-u.quiet.timer.C:
				if u.quiet.expired() {
					u.wg.Go(x.flushIdleLog)
				}
			case <-u.ctx.Done():
				return
			case <-x.failure.done:
				u.stop()
				return
			}
		}
	})
}

func (x *Index) stopUpkeep() {
	u := &x.upkeep
	u.stop()
	u.wg.Wait()
	x.scheduler.pause()
	if u.claim != nil {
		u.claim.SetOwed(0)
		u.claim.SetFreeing(0)
	}
}

// maintain is one round of the upkeep. It reports whether another is due without an event.
func (x *Index) maintain() (again bool) {
	u := &x.upkeep
	var retained int64
	if !x.Prepared() {
		// A long log that was replayed is not left in memory.
		retained = x.fs.retainedBytes()
		if retained > replayed {
			again = !x.fs.vol.HasSpace(retained) || x.WouldWait() || x.Prepare() != nil
		}
	}
	paused := time.Now().UnixNano() < u.retryAt.Load()
	if !x.postponing() && !paused && x.Prepared() {
		x.scheduler.resume()
	}
	u.written.Store(0)
	m := x.Metrics()
	u.setStall(int(m.Levels[0].Sublevels) >= u.stopAt && u.failures.Load() == 0 && x.Prepared())
	freeing, waiting := x.planReclaim(m)
	if u.claim != nil {
		owed := int64(m.WAL.Size)
		if !x.Prepared() && retained > replayed {
			owed += retained
		}
		if int(m.Levels[0].Sublevels) >= u.compactAt-1 && x.Prepared() {
			owed += firstCompaction(m)
		}
		u.owed.Store(owed)
		u.report()
		u.claim.SetFreeing(freeing)
	}
	return again || paused || waiting
}

// firstCompaction returns how much a compaction out of level 0 writes at most before it
// frees its inputs.
func firstCompaction(m *pebble.Metrics) int64 {
	for _, level := range m.Levels[1:] {
		if level.TablesSize > 0 {
			return m.Levels[0].TablesSize + level.TablesSize
		}
	}
	return m.Levels[0].TablesSize
}

// wrote claims the space for the table that a commit of n bytes will be flushed to.
func (x *Index) wrote(n int) {
	u := &x.upkeep
	written := u.written.Add(int64(n))
	u.quiet.touch()
	u.report()
	if written >= measureBytes {
		u.wake()
	}
}

// report tells the volume how much the index has yet to write.
func (u *upkeep) report() {
	if u.claim != nil {
		u.claim.SetOwed(u.owed.Load() + u.written.Load() + u.logging.Load())
	}
}

// claimLog claims the space of a large batch until it is in the log: both for the log and for its table,
// which a measurement misses while Pebble does not have the batch yet.
func (x *Index) claimLog(b *pebble.Batch) {
	if u, n := &x.upkeep, int64(b.Len()); n >= largeBatch {
		u.inLog.Store(b, 2*n)
		u.logging.Add(2 * n)
		u.report()
	}
}

// releaseLog releases the space that claimLog claimed.
func (x *Index) releaseLog(b *pebble.Batch) {
	u := &x.upkeep
	if u.logging.Load() == 0 {
		return
	}
	if n, ok := u.inLog.LoadAndDelete(b); ok {
		u.logging.Add(-n.(int64))
		u.wake() // The claim stands until the next measurement.
	}
}

// setStall makes writers wait, or lets them go on.
func (u *upkeep) setStall(on bool) {
	old := u.stall.Load()
	if on && old == nil {
		c := make(chan struct{})
		u.stall.Store(&c)
	} else if !on && old != nil {
		u.stall.Store(nil)
		close(*old)
	}
}

// throttle waits while level 0 is too deep and compactions make progress. Each of their
// reads and writes has a deadline, and the first failure ends the wait.
func (x *Index) throttle() error {
	if stall := x.upkeep.stall.Load(); stall != nil {
		select {
		case <-*stall:
		case <-x.failure.done:
		}
	}
	return x.Err()
}
