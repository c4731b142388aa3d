package servertest

import (
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// NewForManyMedia starts a server for UseInTurn. At full size it has the default memory, and measures the process.
func NewForManyMedia(t *testing.T, flags ...string) *server.Server {
	t.Helper()
	if tiertest.FullSize() {
		flags = append(flags, "--memory", "1G")
		t.Cleanup(func() { debug.SetMemoryLimit(math.MaxInt64) })
	}
	dir := clienttest.Dir(t)
	flags = append(flags, "--disk", clienttest.Dir(t), "--disk-limit", "64G")
	return Start(t, Config(t, dir, flags...), server.Options{OwnsProcess: tiertest.FullSize()})
}

// UseInTurn writes to more media than the server keeps open, and then reads every tenth. It checks that
// the number of open ones stops growing.
func UseInTurn(t *testing.T, s *server.Server, kind string, write, read func(name string)) {
	t.Helper()
	limit := s.Env().Memory.MaxMedia()
	count := limit * 3 / 2 // A gateway releases a quarter at once, in no order, and all of those must close.
	if tiertest.FullSize() {
		count = 10_000
	}
	var open int
	var memory uint64
	pass := func(step int, use func(string)) {
		for i := 0; i < count && !t.Failed(); i += step {
			if i == limit-1 && !virtualtest.Active() {
				time.Sleep(time.Second) // Gateways keep what was used a moment ago, however fast the machine is.
			}
			use(fmt.Sprintf("medium-%d", i))
			open = max(open, clienttest.CountOpen(s))
			if tiertest.FullSize() && i%50 == 0 {
				var m runtime.MemStats
				runtime.ReadMemStats(&m)
				memory = max(memory, m.Sys-m.HeapReleased)
			}
		}
	}
	pass(1, write)
	pass(10, read)
	if open > limit+limit/16 || memory > 1<<30 {
		t.Errorf("%d %s were open at a time in %d MiB, want about %d", open, kind, memory>>20, limit)
	}
	if tiertest.FullSize() {
		tiertest.Figure(t, "10,000 "+kind+" used in turn", fmt.Sprintf("%d MiB, %d open", memory>>20, open), "1024 MiB")
	}
}
