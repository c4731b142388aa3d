package host

import (
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Whenever a Go process has been idle, its next system call wakes the runtime's monitor thread, which then
// polls every 20 µs. A server that gets one request at a time is idle between any two, and spends a fifth of
// its time and half of its context switches on that. So while such requests come, a goroutine sleeps in a
// system call: the process is never idle, and the monitor slows down.

const (
	steadyNap  = 4 * time.Millisecond // A nap is shorter than the 10 ms after which the runtime preempts.
	steadyRuns = 8                    // This many requests within two naps start the napping.
)

var steady struct {
	requests atomic.Int64
	since    atomic.Int64 // since is when the count began, in Unix nanoseconds.
	running  atomic.Bool
}

// noteLoneRequest is called for each request or answer that is sent by itself.
func noteLoneRequest() {
	if steady.requests.Add(1) < steadyRuns || steady.running.Load() {
		return
	}
	now := time.Now().UnixNano()
	steady.requests.Store(0)
	if now-steady.since.Swap(now) < int64(2*steadyNap) && steady.running.CompareAndSwap(false, true) {
		go nap()
	}
}

func nap() {
	defer steady.running.Store(false)
	for more := true; more; more = steady.requests.Swap(0) > 0 {
		length := unix.NsecToTimespec(int64(steadyNap))
		_ = unix.Nanosleep(&length, nil) // A signal may end the sleep early, which is harmless.
		runtime.Gosched()                // Otherwise the monitor would see a goroutine that hogs its processor.
	}
}
