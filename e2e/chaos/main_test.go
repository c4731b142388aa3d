package chaos

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
)

func TestMain(m *testing.M) {
	rig.ServeDisk()
	m.Run()
}

// inWorld is rigtest.InWorld with what all chaos tests need.
func inWorld(t *testing.T, programs ...string) bool {
	t.Helper()
	logging.Disable() // Redis's client logs every connection that a fault refuses.
	o := rigtest.Options{Programs: append(programs, "sqlite3")}
	if os.Getenv("CHAOS_TIME") != "" { // The overlay takes minutes to build, so only the long run moves clocks.
		o.Overlay = ClockOverlay
	}
	return rigtest.InWorld(t, o)
}

// newWorld makes the world of a test.
func newWorld(t *testing.T) *rig.World {
	t.Helper()
	w, err := rig.NewWorld()
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// testLog is a logger to the test's output.
func testLog(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(testWriter{t}, nil))
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(p []byte) (int, error) {
	w.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}

// newCluster makes a cluster, whose logs are shown when the test fails.
func newCluster(t *testing.T, servers, controllers int) *Cluster {
	t.Helper()
	begun := time.Now()
	c, err := NewCluster(context.Background(), newWorld(t), Options{Servers: servers, Controllers: controllers, Log: testLog(t)})
	if c != nil {
		t.Cleanup(func() {
			if t.Failed() {
				if os.Getenv("CHAOS_LOGS") != "" { // with what all goroutines do
					for _, s := range c.Servers {
						s.Signal(syscall.SIGCONT)
						s.End(syscall.SIGQUIT, 10*time.Second)
					}
				}
				var b strings.Builder
				c.Logs(&b, 80)
				t.Log(b.String())
			}
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	took, err := c.Healthy(context.Background(), healLimit)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d servers joined in %v, healthy %v later", servers, time.Since(begun)-took, took)
	return c
}
