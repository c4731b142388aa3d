//go:build linux

package main

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartIsExtendedOnlyWithProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []string
		progress, stop := extendStart(slog.New(slog.DiscardHandler), func(state string) { sent = append(sent, state) })
		for range 25 {
			progress()
			time.Sleep(time.Second)
		}
		time.Sleep(time.Hour)
		stop()
		if !slices.Equal(sent, slices.Repeat([]string{"EXTEND_TIMEOUT_USEC=90000000"}, 3)) {
			t.Errorf("sent %q", sent)
		}
	})
}
