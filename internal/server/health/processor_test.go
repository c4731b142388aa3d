package health

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/storage/controller"
)

func TestProcessorGauge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g processorGauge
		var queue atomic.Int64
		stop := periodic.Start(t.Context(), func(ctx context.Context) {
			g.run(ctx, func() { time.Sleep(time.Duration(queue.Load())) })
		})
		defer stop()
		for _, c := range []struct {
			queue, lasts time.Duration
			want         string
		}{
			{20 * time.Millisecond, time.Minute, ""},
			{time.Minute, time.Second, ""}, // The machine is suspended once.
			{0, time.Minute, ""},
			{300 * time.Millisecond, 20 * time.Second, "note"},
			{2 * time.Second, 20 * time.Second, "degraded"},
			{0, 10 * time.Second, ""},
		} {
			queue.Store(int64(c.queue))
			time.Sleep(c.lasts)
			got := ""
			for _, p := range controller.ProcessorProblems("host", g.wait()) {
				got += string(p.Severity)
			}
			if got != c.want {
				t.Errorf("after %v with a queue of %v: got %q, want %q", c.lasts, c.queue, got, c.want)
			}
		}
	})
}
