//go:build !linux

package nbd

import "time"

func pause(d time.Duration) { time.Sleep(d) }
