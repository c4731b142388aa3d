package nbd

import (
	"time"

	"golang.org/x/sys/unix"
)

// pause sleeps in its thread, because the timers of an idle Go process have a grain of a millisecond.
func pause(d time.Duration) {
	length := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&length, nil) // A signal may end the sleep early, which is harmless.
}
