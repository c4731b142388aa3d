package pebblefs

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A write-ahead log holds every state that a record has had, and so takes several times the space of its table.
// This file gives that space back.

const (
	// An index is idle after one whole logQuiet without a commit. That comes before an unused medium is closed.
	logQuiet = 10 * time.Second
	// An idle index flushes a log that has both minIdleLog bytes and 1/idleLogShare of the volume's data.
	minIdleLog, idleLogShare = 256 << 10, 32
)

// deleteLogs is pebble.DeleteCleaner, but keeps Pebble from holding flushed logs for reuse, which gains nothing in a volume.
// Pebble's only switch for that is an unexported method of ArchiveCleaner, whose other methods are hidden here.
type deleteLogs struct {
	pebble.DeleteCleaner
	noReuse
}

type noReuse struct{ pebble.ArchiveCleaner }

// quietTimer finds the end of a series of commits, and does not run afterwards.
type quietTimer struct {
	timer   *time.Timer
	touched atomic.Bool // There was a commit since the timer last fired.
}

func (q *quietTimer) init() {
	q.timer = time.NewTimer(logQuiet)
	q.timer.Stop()
}

func (q *quietTimer) touch() {
	if !q.touched.Load() && !q.touched.Swap(true) {
		q.timer.Reset(logQuiet)
	}
}

// expired is called when the timer has fired. It reports whether the index is idle, and else restarts the timer.
func (q *quietTimer) expired() bool {
	if q.touched.Swap(false) {
		q.timer.Reset(logQuiet)
		return false
	}
	return true
}

// flushIdleLog starts to replace a long log with tables, unless that would wait for space or replicas.
func (x *Index) flushIdleLog() {
	if x.fs == nil || !x.Prepared() {
		return
	}
	vol, size := x.fs.vol, int64(x.Metrics().WAL.Size)
	long := size >= max(minIdleLog, vol.Stats().MappedBlocks*atoll.BlockSize/idleLogShare)
	if long && vol.HasSpace(shortBytes) && !vol.BelowMinimum() {
		_, _ = x.AsyncFlush() // After an error the log stays.
	}
}
