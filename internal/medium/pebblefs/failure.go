package pebblefs

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// failure holds the first error that stopped an index and its files (P3).
type failure struct {
	log    *slog.Logger
	notify func(error) // notify may be nil.
	first  atomic.Pointer[error]
	done   chan struct{} // done is closed by the first error.
}

func newFailure(log *slog.Logger, notify func(error)) *failure {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &failure{log: log, notify: notify, done: make(chan struct{})}
}

func (f *failure) err() error {
	if p := f.first.Load(); p != nil {
		return *p
	}
	return nil
}

// set records err unless it is nil or another came first. It never blocks.
func (f *failure) set(err error) {
	if err == nil || !f.first.CompareAndSwap(nil, &err) {
		return
	}
	close(f.done)
	if !errors.Is(err, atoll.ErrClosed) {
		f.log.Warn("index stopped; it must be reopened", "err", err)
	}
	if f.notify != nil {
		f.notify(err)
	}
}

// pebbleLog is the pebble.Logger of an index.
type pebbleLog struct{ *failure }

// Infof implements pebble.Logger.
func (l pebbleLog) Infof(string, ...any) {}

// Errorf implements pebble.Logger.
func (l pebbleLog) Errorf(format string, args ...any) {
	if l.err() == nil {
		l.log.Warn("index reported an error", "err", strings.TrimSpace(fmt.Sprintf(format, args...)))
	}
}

// Fatalf implements pebble.Logger. Pebble calls it for damaged tables and broken
// invariants. It stops the index and returns: whatever Pebble does afterwards stays in
// memory and is not acknowledged.
func (l pebbleLog) Fatalf(format string, args ...any) {
	l.set(fmt.Errorf("index: %s: %w", strings.TrimSpace(fmt.Sprintf(format, args...)), atoll.ErrCorrupt))
}
