//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/retry"
)

const (
	extendEvery = 10 * time.Second
	extendBy    = 90 * time.Second
)

// extendStart asks systemd for more time as long as progress is called, until stop. A start that hangs still times out.
func extendStart(log *slog.Logger, send func(state string)) (progress, stop func()) {
	var advanced atomic.Bool
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	running.Go(func() {
		for range retry.Every(ctx, extendEvery) {
			if advanced.Swap(false) {
				log.Info("server still starting")
				send(fmt.Sprint("EXTEND_TIMEOUT_USEC=", extendBy.Microseconds()))
			}
		}
	})
	return func() { advanced.Store(true) }, func() {
		cancel()
		running.Wait()
	}
}
