//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
)

const (
	extendEvery = 10 * time.Second
	extendBy    = 90 * time.Second
)

// extendStart asks systemd for more time as long as progress is called, until stop. A start that hangs still times out.
func extendStart(log *slog.Logger, send func(state string)) (progress, stop func()) {
	var advanced atomic.Bool
	stop = periodic.Tick(extendEvery, func(context.Context) {
		if advanced.Swap(false) {
			log.Info("server still starting")
			send(fmt.Sprint("EXTEND_TIMEOUT_USEC=", extendBy.Microseconds()))
		}
	})
	return func() { advanced.Store(true) }, stop
}
