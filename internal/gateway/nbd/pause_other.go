//go:build !linux

package nbd

import "time"

// pause does not wait on systems that run no server.
func pause(time.Duration) {}
