package wire

import (
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file decides when a request has waited too long (L11).

// MaxQueueTime is how long a request may wait at a node that completes others.
const MaxQueueTime = 2 * time.Minute

// activity records when a node last completed a request, as the monotonic time since began. A node whose writes hang
// can still read from its caches, so reads excuse no write.
type activity struct {
	began       time.Time
	wrote, read atomic.Int64
}

// writes reports whether a method has to make something durable.
func (m method) writes() bool {
	return m.bookkeeping() || m == mAppend || m == mExpect || m == mExtend || m == mRepair
}

// bookkeeping reports whether a method changes the state of a segment. Nodes commit those in groups.
func (m method) bookkeeping() bool {
	return m == mCreate || m == mFence || m == mSeal || m == mDelete
}

// completed notes a request that has succeeded.
func (a *activity) completed(m method) {
	switch {
	case m.writes():
		a.wrote.Store(int64(time.Since(a.began)))
	case m.carries(true):
		a.read.Store(int64(time.Since(a.began)))
	}
}

// overdue reports whether a call has waited for atoll.RequestTimeout since its node last made progress, or for
// MaxQueueTime in all.
func (k *call) overdue(now time.Time) bool {
	age := now.Sub(k.start)
	if age <= atoll.RequestTimeout {
		return false
	}
	if k.node == nil || age > MaxQueueTime {
		return true
	}
	last := k.node.wrote.Load()
	if !k.method.writes() {
		last = max(last, k.node.read.Load())
	}
	return now.Sub(k.node.began)-time.Duration(last) > atoll.RequestTimeout
}
