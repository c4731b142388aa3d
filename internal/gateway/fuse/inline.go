package fuse

import (
	"errors"
	"sync"
	"time"
)

// Most requests take less time than starting a goroutine for them and waking a thread. So the goroutine that reads a
// relay's connection answers those itself. If one blocks after all, a watchdog starts another reader.

const (
	// maxInline is the size of the longest request that the reader answers.
	maxInline = 32 << 10
	// Answers that take longer than slowInline may hold up the reader for one slowShare-th of the time, and for slowBurst
	// at once. Beyond that, all requests get goroutines.
	slowInline = 200 * time.Microsecond
	slowShare  = 16
	slowBurst  = 2 * watchTick
	// watchTick is the watchdog's period. It replaces a reader that it finds at the same request twice.
	watchTick = time.Millisecond
)

// errReplaced tells a reader that another has taken over the connection.
var errReplaced = errors.New("the reader was replaced")

// usuallyQuick reports whether a request normally needs only memory.
func usuallyQuick(p []byte) bool {
	switch opcode(p) {
	case opWrite: // A direct one may wait for the result of a notice.
		return len(p) >= writeHeaders && len(p) <= maxInline && fileNumber(p)&directFile == 0
	case opLookup, opGetAttr, opSetAttr, opGetXattr, opOpen, opCreate, opMkdir, opSymlink, opLink, opUnlink, opRmdir, opRename:
		return len(p) <= maxInline
	}
	return false
}

// watchdog replaces a reader that is blocked in a request.
type watchdog struct {
	replace func() // replace starts another reader.

	mu      sync.Mutex
	timer   *time.Timer // timer is nil while no look is due.
	count   uint64      // count is the number of the last request.
	seen    uint64      // seen was count at the last look.
	running bool        // The current reader is answering the last request.
	resume  time.Time   // Until then the reader answers nothing itself.
}

// run calls answer and reports true, unless too many recent answers were slow. It returns errReplaced if the caller has to stop
// reading.
func (w *watchdog) run(answer func()) (ran bool, err error) {
	begun := time.Now()
	w.mu.Lock()
	if begun.Before(w.resume) {
		w.mu.Unlock()
		return false, nil
	}
	w.count, w.running = w.count+1, true
	own := w.count
	if w.timer == nil {
		w.timer = time.AfterFunc(watchTick, w.look)
	}
	w.mu.Unlock()

	answer()

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count != own || !w.running {
		return true, errReplaced
	}
	w.running = false
	if took := time.Since(begun); took > slowInline {
		w.charge(took)
	}
	return true, nil
}

// charge accounts for a slow answer. mu is held.
func (w *watchdog) charge(took time.Duration) {
	if earliest := time.Now().Add(-slowShare * slowBurst); w.resume.Before(earliest) {
		w.resume = earliest
	}
	w.resume = w.resume.Add(slowShare * min(took, slowBurst))
}

// look is the timer's function.
func (w *watchdog) look() {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case !w.running:
		w.timer = nil
	case w.seen != w.count:
		w.seen = w.count
		w.timer.Reset(watchTick)
	default:
		w.timer, w.running = nil, false
		w.charge(slowBurst)
		w.replace()
	}
}
