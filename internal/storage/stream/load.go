package stream

import (
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// load is what a process knows of how fast a node answers its reads.
type load struct {
	reading atomic.Int64 // reads under way
	average atomic.Int64 // of a small read in nanoseconds, recent ones weigh most
	since   atomic.Int64 // when it answered last, or when the oldest of the reads under way began

	usual atomic.Int64 // usual is like average, but of whole reads that succeeded.
	heard atomic.Int64 // The node's silence began at this time. Reads that were given up do not end it.

	overtaken atomic.Int64 // So many reads under way have forfeited their loans. The second tries should go elsewhere.
}

// Bounds of what a node may take for a read.
const (
	slowRead  = 5 * time.Millisecond  // on average, to be read without a watch
	stuckRead = 30 * time.Millisecond // without any answer
	minHedge  = 2 * time.Millisecond
	maxHedge  = 50 * time.Millisecond

	// A node is stuck once it has answered no read for four times what is usual, within these bounds. The lower one grows
	// by a second for each stuckRate bytes of the read.
	minStuck  = 200 * time.Millisecond
	maxStuck  = 3 * time.Second
	stuckRate = 1 << 20

	remoteCost   = 2 * time.Millisecond // what a local read may take before remote nodes are considered
	retryAfter   = 16                   // times its average read
	maxPreferred = 48                   // reads under way

	// byteTime is what a byte of a read may take besides: many long reads at once
	// take a disk that long, which does not make it a slow one.
	byteTime = float64(time.Second) / (100 << 20)
)

// begin notes the start of a read and returns its time.
func (l *load) begin(epoch time.Time) time.Duration {
	now := time.Since(epoch)
	if l.reading.Add(1) == 1 {
		last := l.since.Swap(int64(now))
		if answered := l.heard.Load() >= last; answered || now-time.Duration(last) > minStuck {
			l.heard.Store(int64(now))
		}
	}
	return now
}

// end notes the end of a read of so many bytes.
func (l *load) end(epoch time.Time, began time.Duration, bytes int) {
	now := time.Since(epoch)
	l.reading.Add(-1)
	l.since.Store(int64(now))
	old := l.average.Load()
	took := max(now-began-extra(bytes), 0)
	l.average.Store(old + (int64(took)-old)/8)
}

// answered notes that a read which has just ended was a success.
func (l *load) answered(began time.Duration) {
	now, old := l.since.Load(), l.usual.Load()
	l.heard.Store(now)
	l.usual.Store(old + (now-int64(began)-old)/8)
}

// silence returns how long a node that has reads under way has answered none.
func (l *load) silence(epoch time.Time) time.Duration {
	return time.Since(epoch) - time.Duration(l.heard.Load())
}

// stuck reports whether a read of so many bytes waits for more than a queue.
func (l *load) stuck(epoch time.Time, bytes int) bool {
	floor := minStuck + time.Duration(bytes)*time.Second/stuckRate
	return l.silence(epoch) >= min(max(4*time.Duration(l.usual.Load()), floor), maxStuck)
}

// slow reports whether a read should be watched and hedged.
func (l *load) slow(epoch time.Time) bool {
	if time.Duration(l.average.Load()) > slowRead {
		return true
	}
	return l.reading.Load() > 0 && time.Since(epoch)-time.Duration(l.since.Load()) > stuckRead
}

// cost orders nodes by how long a read is likely to take.
func (l *load) cost() int64 { return (l.average.Load() + 1000) * (l.reading.Load() + 1) }

// preferred reports whether a node of this process comes before all remote ones. A read from there
// takes half of the processor time, so it is left only while it answers slowly, or has so many reads
// that some may hang. A single hiccup must not keep it unused, so after a while it is tried again.
func (l *load) preferred(epoch time.Time) bool {
	average, reading := l.average.Load(), l.reading.Load()
	if reading == 0 && int64(time.Since(epoch))-l.since.Load() > retryAfter*average {
		return true
	}
	return average < int64(remoteCost) && reading < maxPreferred && !l.slow(epoch)
}

// hedge returns how long to wait for so many bytes before asking another copy as
// well.
func (l *load) hedge(bytes int) time.Duration {
	return min(max(3*time.Duration(l.average.Load()), minHedge), maxHedge) + extra(bytes)
}

// extra is what a read may take because it is not of one block only.
func extra(bytes int) time.Duration { return time.Duration(float64(bytes-atoll.BlockSize) * byteTime) }
