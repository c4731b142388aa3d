package qos

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A flow is light if it has had at most lightWrites writes and lightBlocks blocks outstanding for lightAfter.
	lightWrites = 2
	lightBlocks = 16
	lightAfter  = 200 * time.Millisecond
	// lightFor is how long the window applies after a light flow's write, if that came as soon after the one before.
	lightFor = 100 * time.Millisecond
	// The window shrinks when a light write takes longer than queueDelay, and a quarter longer than its flow's fastest.
	queueDelay = 4 * time.Millisecond
	// These bound the window, in blocks. The batch that fills it may be of any size.
	minWindow = 128
	maxWindow = 16 << 10
	// writeCost is what a write costs beside its blocks, in blocks.
	writeCost = 2
	// stalledAfter is how long a flow without progress counts against the window.
	stalledAfter = 50 * time.Millisecond
	// maxTurnWait is how long a flow can be refused.
	maxTurnWait = 250 * time.Millisecond
	// A light flow has fallen behind if it writes again within behindGap of a slow write.
	behindGap = time.Millisecond
	// maxPause is how long the heavy flows can pause for it.
	maxPause = 20 * time.Millisecond
)

// Load is an amount of writing.
type Load struct{ Writes, Blocks int }

func (l Load) cost() int { return l.Blocks + writeCost*l.Writes }

// Fair keeps the queues short that light writers share with heavy ones: connections, commit rounds, disks and
// processors. While a light flow is at work, the heavy flows take turns within one window of work in flight, which
// follows the light flows' latency. If a light flow falls behind all the same, they pause, for half of the time at most.
// Otherwise it holds nothing back. Its zero value is ready. Times are on any clock that all of its flows share.
type Fair struct {
	until atomic.Int64 // The window applies until this time.

	mu      sync.Mutex // mu guards the fields below, and those of flows that say so.
	window  int
	used    int
	waiting []*Flow

	paused    bool          // No turns are given, until a timer clears this.
	nextPause time.Duration // No pause begins before this time.
}

// Flow is one writer's use of a Fair. One goroutine at a time may call its methods.
type Flow struct {
	fair       *Fair
	wake       func()
	background bool
	heavyUntil time.Duration
	lightUntil time.Duration // This is lightFor after its last light write.
	progress   time.Duration // The flow last finished a write, or had none in flight, at this time.
	fastest    time.Duration // fastest estimates its latency without queues.
	slow       time.Duration // Its last light write took this long behind heavy ones, or it is 0.
	known      bool          // The Fair may count or queue the flow.

	// Fair.mu guards the rest.
	counted int // counted is its part of Fair.used, without granted.
	granted int // granted is set aside for its next batch.
	wanted  int // wanted is the cost of that batch while it is in Fair.waiting.
	since   time.Duration
}

// NewFlow returns a flow, which is never light if it is background work. wake announces its turn, and must neither
// block nor call the flow.
func (f *Fair) NewFlow(background bool, wake func()) *Flow {
	return &Flow{fair: f, background: background, wake: wake}
}

func (f *Fair) active(now time.Duration) bool { return now < time.Duration(f.until.Load()) }

func (l *Flow) light(now time.Duration) bool { return !l.background && now >= l.heavyUntil }

// Ask returns how many blocks the next batch should have at most; it may always have one write. After 0 the flow waits
// for its turn. The caller then sends what it may, and calls Report.
func (l *Flow) Ask(now time.Duration, inFlight, queued Load) (blocks int) {
	if inFlight.Writes == 0 {
		l.progress = now
	}
	if inFlight.Writes+queued.Writes > lightWrites || inFlight.Blocks+queued.Blocks > lightBlocks {
		l.heavyUntil = now + lightAfter
		if now < l.lightUntil {
			l.fair.until.CompareAndSwap(int64(l.lightUntil), 0) // It need not make way for itself.
			l.lightUntil = 0
		}
	}
	f := l.fair
	if lastDone := l.lightUntil - lightFor; l.slow > 0 && now-lastDone < behindGap {
		f.pause(now, l.slow*3/2) // What is in flight takes the first two thirds.
	}
	l.slow = 0
	if l.light(now) || !f.active(now) {
		return math.MaxInt
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	l.known = true
	l.count(now, inFlight)
	if l.wanted == 0 && l.granted == 0 {
		l.wanted, l.since = max(min(queued.cost(), f.window), 1), now
		f.waiting = append(f.waiting, l)
	}
	f.grant(now, l)
	if l.granted == 0 {
		return 0
	}
	l.counted, l.granted = l.counted+l.granted, 0
	return f.window / 2
}

// Report states what the flow has in flight, and whether its last Ask still stands. A flow reports after each change, now and
// then while it has anything in flight, and with nothing when it ends.
func (l *Flow) Report(now time.Duration, inFlight Load, waits bool) {
	f := l.fair
	if !l.known && (l.light(now) || !f.active(now)) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	l.count(now, inFlight)
	if !waits {
		if l.wanted > 0 {
			f.waiting = slices.DeleteFunc(f.waiting, func(other *Flow) bool { return other == l })
		}
		f.used -= l.granted
		l.wanted, l.granted = 0, 0
	}
	l.known = waits || l.counted > 0
	f.grant(now, nil)
}

// Done notes that a batch is durable, and how long that took.
func (l *Flow) Done(now, took time.Duration) {
	l.progress = now
	if !l.light(now) {
		return
	}
	// The estimate creeps up, so that it follows a disk or link that has become slower.
	l.fastest += l.fastest >> 12
	if l.fastest == 0 || took < l.fastest {
		l.fastest = max(took, 1)
	}
	steady := now < l.lightUntil
	l.lightUntil = now + lightFor
	if !steady {
		return
	}
	f := l.fair
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case took > max(l.fastest+l.fastest/4, queueDelay) && f.used > 0:
		f.window -= f.window / 4
		l.slow = took
	case len(f.waiting) > 0 && !f.paused:
		f.window += f.window / 16
	}
	f.window = min(max(f.window, minWindow), maxWindow)
	f.until.Store(int64(l.lightUntil))
}

// pause gives no turns for a while, unless the last pause was too recent. The window alone cannot let a light flow catch
// up, because a single heavy batch may take longer than the light flow has for a write.
func (f *Fair) pause(now, length time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.paused || now < f.nextPause {
		return
	}
	length = min(length, maxPause)
	f.paused, f.nextPause = true, now+2*length
	time.AfterFunc(length, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.paused = false
		f.grant(now+length, nil)
	})
}

// count updates the flow's part of the window. A flow that a slow node holds up must not hold up the others.
func (l *Flow) count(now time.Duration, inFlight Load) {
	cost := inFlight.cost()
	if now-l.progress > stalledAfter || !l.fair.active(now) {
		cost = 0
	}
	l.fair.used += cost - l.counted
	l.counted = cost
}

// grant gives turns in the order of arrival. The caller's own flow needs no waking.
func (f *Fair) grant(now time.Duration, caller *Flow) {
	for len(f.waiting) > 0 && !f.paused {
		l := f.waiting[0]
		if f.used >= f.window && f.active(now) && now-l.since < maxTurnWait {
			return
		}
		f.waiting = slices.Delete(f.waiting, 0, 1)
		l.granted, l.wanted = l.wanted, 0
		f.used += l.granted
		if l != caller {
			l.wake()
		}
	}
}
