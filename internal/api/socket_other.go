//go:build !linux

package api

import (
	"time"
)

// setUserTimeout leaves the system's own limit on retransmissions in force.
func setUserTimeout(uintptr, time.Duration) error { return nil }
