//go:build linux

package main

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogLinesRepeatOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(withoutRepeats(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})))
		for i := range 61 {
			log.Warn("stuck", "seg", 1, "dur", time.Duration(i))
			log.Warn("stuck", "seg", 2)
			log.With("node", 3).Warn("stuck", "seg", 2)
			log.Debug("detail")
			for j := range 100 { // Over the minute, these lines fill more than one generation.
				log.Info("other", "n", 100*i+j)
			}
			time.Sleep(time.Second)
		}
		for text, want := range map[string]int{"seg=1": 2, "stuck seg=2": 2, "node=3": 2, "repeated=59": 3, "detail": 61, "other": 6100} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%d lines have %q, want %d", got, text, want)
			}
		}
	})
}
